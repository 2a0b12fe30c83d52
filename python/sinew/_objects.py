"""Object stores."""

from __future__ import annotations

import pathlib

from . import _codec, _native, _rows
from ._session import Session
from .errors import NotFound
from .options import Path
from .records import ObjectInfo


class Objects:
    """Files of any size, which NATS clients share. The first use creates the store, as the stream OBJ_NAME."""

    def __init__(self, session: Session, name: str) -> None:
        self.name = name
        self._session = session
        self._objects: _native.Objects | None = None

    def __repr__(self) -> str:
        return f"<sinew.Objects {self.name}>"

    async def _open(self) -> _native.Objects:
        if self._objects is None:
            self._objects = await self._session.run(_native.open_objects(self._session.native, self.name))
        return self._objects

    async def put(self, name: str, value: object) -> ObjectInfo:
        """Stores a value. Readers see the old object of this name until the new one is whole."""
        if isinstance(value, pathlib.PurePath) or hasattr(value, "read"):
            raise TypeError("put takes the content itself: for a file, use put_file with its path")
        return _rows.object_info(await self._session.run((await self._open()).put(name, _codec.encode(value)[0])))

    async def put_file(self, name: str, path: Path) -> ObjectInfo:
        """Like `put`, for a file that need not fit into memory."""
        file = pathlib.Path(path).absolute()
        file.stat()  # Raises the usual error, with the path.
        return _rows.object_info(await self._session.run((await self._open()).put_file(name, str(file))))

    async def get(self, name: str) -> bytes | None:
        """The object's content, checked against its digest."""
        return await self._session.run((await self._open()).get(name))

    async def get_file(self, name: str, path: Path) -> ObjectInfo:
        """Writes an object to a file as `cp` does, but changes it only when the object is whole. Raises `NotFound`."""
        row = await self._session.run((await self._open()).get_file(name, str(pathlib.Path(path).absolute())))
        if row is None:
            raise NotFound(f"{self.name} has no object {name}")
        return _rows.object_info(row)

    async def info(self, name: str) -> ObjectInfo | None:
        """The object's size and digest."""
        row = await self._session.run((await self._open()).info(name))
        return None if row is None else _rows.object_info(row)

    async def delete(self, name: str) -> bool:
        """Removes an object, and returns whether there was one."""
        return await self._session.run((await self._open()).delete(name))

    async def list(self) -> list[ObjectInfo]:
        """All objects, sorted by name."""
        return [_rows.object_info(row) for row in await self._session.run((await self._open()).list())]
