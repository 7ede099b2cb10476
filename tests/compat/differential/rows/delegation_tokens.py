"""The APIs of delegation tokens (38 to 41) on a broker without their key. tests/compat/kerberos
runs Kafka and Ringlog with it."""

from collections.abc import Callable
from typing import Any

from differential.rows.table import table
from differential.secured import NO_ACLS, logged_in
from differential.world import World

Body = dict[str, Any]
HMAC = {"Hmac": bytes(64)}
OF_ANOTHER_USER = {"OwnerPrincipalType": "User", "OwnerPrincipalName": "another"}


def authenticated(body: Body) -> Callable[[World], None]:
    def act(world: World) -> None:
        with logged_in(world, NO_ACLS):
            world.ask(body)

    return act


creates = table("CreateDelegationToken", 1, 3)
creates("without authentication", lambda w: {"MaxLifetimeMs": 1000})
creates("a renewer that is no user", secured=True,
        act=authenticated({"Renewers": [{"PrincipalType": "Group", "PrincipalName": "a"}]}))
table("RenewDelegationToken", 1, 2)("without authentication", lambda w: HMAC)
table("ExpireDelegationToken", 1, 2)("without authentication", lambda w: HMAC)
table("DescribeDelegationToken", 1, 3)("without authentication", lambda w: {"Owners": None})
