"""Generates message types with the names and setters that the kafka-protocol crate would have."""

import textwrap
import zipfile

from definitions import NOTICE, Definition, load, snake_case, structs, version_range

TYPES = {
    "int8": "i8",
    "int16": "i16",
    "uint16": "u16",
    "int32": "i32",
    "int64": "i64",
    "uuid": "uuid::Uuid",
    "string": "StrBytes",
    "bytes": "bytes::Bytes",
    "records": "bytes::Bytes",
}

MODULE_DOC = """\
//! Every version of the APIs that have changed since the `kafka-protocol` crate was generated.
//!
"""


def type_and_default(field: Definition) -> tuple[str, str]:
    element = field["type"].removeprefix("[]")
    entity = field.get("entityType")
    name = f"messages::{entity[0].upper()}{entity[1:]}" if entity else TYPES.get(element, element)
    text = str(field.get("default", ""))
    if text in ("", "null"):
        default = "Default::default()"
    else:
        default = f'StrBytes::from_static_str("{text}")' if element == "string" else text.lower()
        default = f"{name}({default})" if entity else default
    if element != field["type"]:
        name = f"Vec<{name}>"
    if element == "records" or field.get("nullableVersions", "none") != "none":
        return f"Option<{name}>", "None" if text == "null" else f"Some({default})"
    return name, default


def field_row(field: Definition) -> str:
    name = snake_case(field["name"])
    rust_type, default = type_and_default(field)
    first, last = version_range(field["versions"])
    versions = f"{first}.." if last is None else f"{first}..={last}"
    within = f"Tagged({field['tag']})" if "tag" in field else "Plain"
    outside = "Ignored" if field.get("ignorable") else "Forbidden"
    declaration = textwrap.fill(
        f"{name}, with_{name}: {rust_type}", 100, initial_indent=" " * 4, subsequent_indent=" " * 8
    )
    return f"{declaration}\n        = {default}, {versions} => {within} else {outside};\n"


def message_module(message: Definition) -> str:
    name = message["name"]
    first, last = version_range(message["validVersions"])
    flexible, _ = version_range(message["flexibleVersions"])
    is_request = message["type"] == "request"
    headers = "1 2" if is_request else "0 0" if name == "ApiVersionsResponse" else "0 1"
    body = (
        f"codec::message! {{\n    {name}: {first}..={last}, flexible {flexible}, "
        f"headers {headers}\n}}\n\n"
    )
    if is_request:
        body += (
            f"impl kafka_protocol::protocol::Request for {name} {{\n"
            f"const KEY: i16 = {message['apiKey']};\n"
            f"type Response = super::{name.removesuffix('Request')}Response;\n}}\n\n"
        )
    for struct, fields in structs(message).items():
        body += f"codec::structure! {{ {struct} {{\n{''.join(map(field_row, fields))}}} }}\n\n"
    imports = "use kafka_protocol::messages;\n" * ("messages::" in body)
    imports += "use kafka_protocol::protocol::StrBytes;\n" * ("StrBytes" in body)
    return f"//! {name}.\n//!\n{NOTICE}\n{imports}\nuse super::codec;\n\n{body}"


def export(module: str, name: str) -> str:
    line = f"pub use {module}::{name};"
    if len(line) <= 100:
        return f"{line}\n"
    # rustfmt cannot break a path.
    alias = "_".join(module.split("_")[-3:])
    return f"use {module} as {alias};\npub use {alias}::{name};\n"


def generate(jar: zipfile.ZipFile, apis: list[str]) -> dict[str, str]:
    """Returns the unformatted source of every file, by file name."""
    names = {snake_case(api + side): api + side for api in apis for side in ("Request", "Response")}
    files = {f"{module}.rs": message_module(load(jar, name)) for module, name in names.items()}
    modules = "".join(f"pub mod {module};\n" for module in names)
    exports = "".join(export(module, name) for module, name in names.items())
    files["mod.rs"] = f"{MODULE_DOC}{NOTICE}\nmod codec;\n{modules}\n{exports}"
    return files
