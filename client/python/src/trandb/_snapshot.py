"""Snapshots: any number of reads at one moment."""

import os

from ._http import Request
from ._reader import AsyncReader
from ._resource import Resource, log, opening
from ._sender import Sender
from ._watch import AsyncWatch
from .errors import Error, InvalidArgumentError


class AsyncSnapshot(AsyncReader, Resource):
    """The keys of a prefix at one moment. Writers never wait for its readers.

    After its end, or if the server could not keep the old values, reads raise `SnapshotGoneError`.
    """

    def __init__(self, sender: Sender, id: str, prefix: str = "", cursor: str | None = None) -> None:
        super().__init__(sender, id)
        self._id, self._prefix, self._cursor = id, prefix, cursor
        self._process = os.getpid()

    @property
    def id(self) -> str:
        """The id, for `snapshot_by_id` in another process."""
        return self._id

    @property
    def cursor(self) -> str | None:
        """The snapshot's moment, for `after` of a watch. It is `None` after `snapshot_by_id`."""
        return self._cursor

    @opening
    async def watch(self) -> AsyncWatch:
        """Watches the snapshot's prefix from exactly its moment."""
        if self._cursor is None:
            raise InvalidArgumentError("a snapshot's id lacks its moment: watch after the cursor that its opener has")
        return await AsyncWatch(self._sender, ("prefix", self._prefix), self._cursor, False)._begin()

    async def close(self) -> None:
        """Ends the snapshot for all of its readers, and frees its old values."""
        await self._sender.send(Request("DELETE", f"/snapshots/{self._id}"), lambda response: response.expect(204))

    async def _leave(self, has_failed: bool) -> None:
        if self._process != os.getpid():
            return
        try:
            await self.close()
        except Error as error:
            log.warning("the snapshot %s was not closed, and will expire: %s", self._id, error)
