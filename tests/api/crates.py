"""Joins rustdoc's JSON of several crates into the document of one."""

from collections.abc import Callable, Mapping

from signatures import Json

# The keys whose integers, or lists of integers, are the IDs of items.
ID_KEYS = ("id", "items", "impls", "implementations", "variants", "fields", "tuple")
IDS_PER_CRATE = 10**7


def _renumbered(value: Json, new_id: Callable[[int], int], is_id: bool = False) -> Json:
    if isinstance(value, dict):
        return {key: _renumbered(each, new_id, key in ID_KEYS) for key, each in value.items()}
    if isinstance(value, list):
        return [_renumbered(each, new_id, is_id) for each in value]
    return new_id(value) if is_id and isinstance(value, int) else value


def _identity(summary: Json) -> tuple[str, ...]:
    return (summary["kind"], *summary["path"])


def join(documents: Mapping[str, Json], root: str, *also_public: str) -> Json:
    """Returns the document of the crate `root`, as if it defined the items of all the others.

    Each crate in `also_public` becomes a module of `root`, so that its own paths are listed too.
    """
    first_ids = {name: number * IDS_PER_CRATE for number, name in enumerate(documents)}
    defined = {
        _identity(summary): first_ids[name] + int(key)
        for name, document in documents.items()
        for key, summary in document["paths"].items()
        if summary["crate_id"] == 0
    }
    index: dict[int, Json] = {}
    paths: dict[int, Json] = {}
    for name, document in documents.items():

        def new_id(key: int, name: str = name) -> int:
            summary = documents[name]["paths"].get(str(key))
            own = first_ids[name] + key
            return defined.get(_identity(summary), own) if summary and summary["crate_id"] else own

        for part, joined in (("index", index), ("paths", paths)):
            for key, value in document[part].items():
                if new_id(int(key)) == first_ids[name] + int(key):
                    joined[new_id(int(key))] = _renumbered(value, new_id)
    # A crate can implement a trait for a type of a crate below it.
    for key, item in index.items():
        target = item["inner"].get("impl", {}).get("for", {}).get("resolved_path")
        if target and target["id"] in index:
            (content,) = index[target["id"]]["inner"].values()
            if key not in content.get("impls", [key]):
                content["impls"].append(key)
    roots = {name: first_ids[name] + document["root"] for name, document in documents.items()}
    index[roots[root]]["inner"]["module"]["items"] += [roots[name] for name in also_public]
    return {
        "format_version": documents[root]["format_version"],
        "root": roots[root],
        "index": index,
        "paths": paths,
    }
