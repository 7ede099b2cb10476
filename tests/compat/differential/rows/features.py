"""UpdateFeatures (57). No row changes a level."""

from typing import Any

from differential.rows.table import table

UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE = 1, 2, 3
METADATA = "metadata.version"

row = table("UpdateFeatures", 0, 2)


def update(*levels: tuple[str, int], kind: int = UPGRADE) -> dict[str, Any]:
    how = {"UpgradeType": kind, "AllowDowngrade": kind != UPGRADE}
    updates = [{"Feature": name, "MaxVersionLevel": level} | how for name, level in levels]
    return {"FeatureUpdates": updates}


row("the level in force", lambda w: update((METADATA, 33)))
row("no updates", lambda w: update())
row("validate only", lambda w: update(("streams.version", 1)) | {"ValidateOnly": True}, since=1)
row("the last of two counts", lambda w: update(("share.version", 9), ("share.version", 2)))
row("rejected: too high", lambda w: update((METADATA, 99)))
row("rejected: negative", lambda w: update(("group.version", -1)))
row("rejected: an unknown feature", lambda w: update(("nothing", 1)))
row("rejected: one of two", lambda w: update((METADATA, 33), ("share.version", 9)))
row("rejected: an upgrade to a lower level", lambda w: update((METADATA, 27)))
row("rejected: a downgrade", lambda w: update((METADATA, 27), kind=SAFE_DOWNGRADE))
row("rejected: an unsafe downgrade", lambda w: update((METADATA, 27), kind=UNSAFE_DOWNGRADE))
row("rejected: an unknown type", lambda w: update((METADATA, 33), kind=9), since=1)
row("a feature turned off",
    lambda w: update(("share.version", 0), kind=SAFE_DOWNGRADE) | {"ValidateOnly": True}, since=2)
