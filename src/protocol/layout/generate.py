#!/usr/bin/env python3
"""Generates the layout tables in this directory.

Kafka's definitions are read from the kafka-clients jar that tests/compat/install downloads.
"""

import argparse
import subprocess
import sys
import zipfile
from pathlib import Path

from definitions import KINDS, NOTICE, Definition, load, snake_case, structs, version_range

# One line for each API. Its versions and ordering are in src/protocol/api.rs.
APIS = [
    "AddOffsetsToTxn",
    "AddPartitionsToTxn",
    "AddRaftVoter",
    "AlterClientQuotas",
    "AlterConfigs",
    "AlterPartitionReassignments",
    "AlterReplicaLogDirs",
    "AlterShareGroupOffsets",
    "AlterUserScramCredentials",
    "ApiVersions",
    "ConsumerGroupDescribe",
    "ConsumerGroupHeartbeat",
    "CreateAcls",
    "CreateDelegationToken",
    "CreatePartitions",
    "CreateTopics",
    "DeleteAcls",
    "DeleteGroups",
    "DeleteRecords",
    "DeleteShareGroupOffsets",
    "DeleteShareGroupState",
    "DeleteTopics",
    "DescribeAcls",
    "DescribeClientQuotas",
    "DescribeCluster",
    "DescribeConfigs",
    "DescribeDelegationToken",
    "DescribeGroups",
    "DescribeLogDirs",
    "DescribeProducers",
    "DescribeQuorum",
    "DescribeShareGroupOffsets",
    "DescribeTopicPartitions",
    "DescribeTransactions",
    "DescribeUserScramCredentials",
    "ElectLeaders",
    "EndTxn",
    "ExpireDelegationToken",
    "Fetch",
    "FindCoordinator",
    "GetTelemetrySubscriptions",
    "Heartbeat",
    "IncrementalAlterConfigs",
    "InitProducerId",
    "InitializeShareGroupState",
    "JoinGroup",
    "LeaveGroup",
    "ListConfigResources",
    "ListGroups",
    "ListOffsets",
    "ListPartitionReassignments",
    "ListTransactions",
    "Metadata",
    "OffsetCommit",
    "OffsetDelete",
    "OffsetFetch",
    "OffsetForLeaderEpoch",
    "Produce",
    "PushTelemetry",
    "ReadShareGroupState",
    "ReadShareGroupStateSummary",
    "RemoveRaftVoter",
    "RenewDelegationToken",
    "SaslAuthenticate",
    "SaslHandshake",
    "ShareAcknowledge",
    "ShareFetch",
    "ShareGroupDescribe",
    "ShareGroupHeartbeat",
    "StreamsGroupDescribe",
    "StreamsGroupHeartbeat",
    "StreamsGroupTopologyDescriptionUpdate",
    "SyncGroup",
    "TxnOffsetCommit",
    "UnregisterBroker",
    "UnregisterController",
    "UpdateFeatures",
    "WriteShareGroupState",
    "WriteTxnMarkers",
]

# Nested structs that are exported, because they are encoded on their own.
EXPORTED_STRUCTS = {"DescribeConfigsResult"}

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
JAR = ROOT / "target/compat/kafka/kafka-clients-4.4.0.jar"

MODULE_DOC = """\
//! The fields of every request and response by version, as constant tables. They drive the length
//! check and the malformed-request tests. The message types decode the values.
//!
//! [`APIS`](crate::APIS) gives each API's supported and flexible versions.
//!
"""


def constant(name: str) -> str:
    return snake_case(name).upper()


def modifiers(field: Definition, oldest: int) -> str:
    """Returns the builder calls of a field, and rejects what `dsl.rs` cannot express.

    `oldest` is the message's first valid version.
    """
    name = field["name"]
    first, last = version_range(field["versions"])
    calls = f".since({first})" if first else ""
    if last is not None:
        calls += f".until({last})"
    if field.get("nullableVersions", "none") != "none":
        null_first, null_last = version_range(field["nullableVersions"])
        if null_last in (None, last):
            calls += f".nullable_since({null_first})" if null_first > first else ".nullable()"
        elif null_last is not None and null_last >= oldest:
            sys.exit(f"{name}: a field that stops being nullable is not supported")
    if "tag" in field:
        if field["taggedVersions"] != field["versions"]:
            sys.exit(f"{name}: a field that is tagged in only some versions is not supported")
        calls += f".tagged({field['tag']})"
    if "flexibleVersions" in field:
        sys.exit(f"{name}: a field with its own flexible versions is not supported")
    return calls


def kind(field_type: str, constants: dict[str, str]) -> str:
    element = field_type.removeprefix("[]")
    is_array = element != field_type
    if element in KINDS:
        return f"Kind::Array(&Kind::{KINDS[element]})" if is_array else f"Kind::{KINDS[element]}"
    return f"Kind::{'Structs' if is_array else 'Struct'}(&{constants[element]})"


def api_module(jar: zipfile.ZipFile, api: str) -> tuple[str, list[str]]:
    """Returns the source of one API's module and the constants that it exports."""
    module = snake_case(api)
    sides = {side: structs(load(jar, api + side.title())) for side in ("request", "response")}
    oldest, _ = version_range(load(jar, f"{api}Request")["validVersions"])
    in_both = sides["request"].keys() & sides["response"].keys()
    source = (
        f"//! The layouts of {api}.\n//!\n{NOTICE}\n"
        "use kafka_protocol::messages::"
        f"{{{module}_request as request, {module}_response as response}};\n\n"
        "use super::dsl::{Kind, Struct, field};\n"
    )
    exported = []
    for side, found in sides.items():
        constants = {name: constant(side.title() * (name in in_both) + name) for name in found}
        for name, fields in found.items():
            is_exported = name == api + side.title() or name in EXPORTED_STRUCTS
            if is_exported:
                exported.append(constants[name])
            rows = ", ".join(
                f'field("{snake_case(field["name"])}", {kind(field["type"], constants)})'
                + modifiers(field, oldest)
                for field in fields
            )
            source += (
                f"\n{'pub ' * is_exported}const {constants[name]}: Struct = Struct {{\n"
                f'name: "{name}", memory_size: size_of::<{side}::{name}>(), fields: &[{rows}] }};\n'
            )
    return source, exported


def request_types(jar: zipfile.ZipFile) -> str:
    keys = sorted((load(jar, f"{api}Request")["apiKey"], api) for api in APIS)
    arms = "".join(
        f"            {key} => $function::<messages::{api}Request>$arguments,\n"
        for key, api in keys
    )
    return f"""\
//! The request type of each API, for tests that cover all of them.
//!
{NOTICE}
/// Calls `$function::<R>` with the request type of an `Api`.
#[macro_export]
macro_rules! for_request_type {{
    ($api:expr, $function:ident $arguments:tt) => {{{{
        use $crate::messages;
        match $api.code() {{
{arms}            key => unreachable!("API key {{key}} is missing from generate.py"),
        }}
    }}}};
}}
"""


def generate(jar: zipfile.ZipFile) -> dict[str, str]:
    """Returns the unformatted source of every file, by file name."""
    files = {"request_types.rs": request_types(jar)}
    modules = "mod dsl;\nmod request_types;\n"
    exports = "pub use dsl::{Field, Kind, Struct, Versions};\n"
    for api in APIS:
        module = snake_case(api)
        files[f"{module}.rs"], exported = api_module(jar, api)
        modules += f"mod {module};\n"
        exports += f"pub use {module}::{{{', '.join(exported)}}};\n"
    files["mod.rs"] = f"{MODULE_DOC}{NOTICE}\n{modules}\n{exports}"
    return files


def rustfmt(source: str) -> str:
    command = ["rustfmt", "--edition", "2024"]
    return subprocess.check_output(command, input=source, text=True, cwd=ROOT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a committed file is stale")
    check = parser.parse_args().check
    if not JAR.exists():
        sys.exit(f"{JAR} is missing; run tests/compat/install")
    with zipfile.ZipFile(JAR) as jar:
        wanted = {HERE / name: rustfmt(source) for name, source in generate(jar).items()}
    found = {path: path.read_text() for path in HERE.glob("*.rs")}
    found = {path: text for path, text in found.items() if NOTICE in text}
    stale = sorted(path for path in wanted | found if wanted.get(path) != found.get(path))
    if check and stale:
        names = ", ".join(str(path.relative_to(ROOT)) for path in stale)
        sys.exit(f"stale files: {names}; run src/protocol/layout/generate.py")
    for path in stale:
        if path in wanted:
            path.write_text(wanted[path])
        else:
            path.unlink()


if __name__ == "__main__":
    main()
