"""The function libraries of FUNCTION LOAD.

:class:`FunctionStore` holds the libraries of one server. A :class:`Collection` is a set of libraries without duplicate
names of libraries or functions. To load a library, the store runs its code, which registers its functions.

If a library cannot be loaded, nothing changes. Names of libraries are case-sensitive. Functions are found in any case;
within a library, names that differ only in case are allowed.

Source: functions.c, function_lua.c.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

import attrs

from cluster.base.errors import MessageError
from cluster.store.scripting.conversion import ScriptFailure, tostring
from cluster.store.scripting.engine import MISSING, CompileError, LuaEngine, LuaFunction, LuaMissing, lua_type
from cluster.store.scripting.flags import FLAG_NAMES, HeaderError, read_library_header

ENGINE_NAME: Final = b"LUA"
LOAD_TIMEOUT_MS: Final = 500
_NAME_BYTES: Final = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")
_BAD_NAME: Final = (
    b"Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
)


class LibraryError(MessageError):
    """A refused library; the message is the client's error without ERR."""


@attrs.frozen(eq=False)
class Function:
    """One function of a library."""

    name: bytes
    callback: LuaFunction
    description: bytes | None
    flags: int


@attrs.define(eq=False)
class Library:
    """A loaded library."""

    name: bytes
    code: bytes
    functions: dict[bytes, Function] = attrs.field(factory=dict)


@attrs.define(eq=False)
class Collection:
    """A set of libraries whose functions all have different names."""

    libraries: dict[bytes, Library] = attrs.field(factory=dict)
    functions: dict[bytes, Function] = attrs.field(factory=dict)
    """All functions by lower-case name."""

    def link(self, library: Library) -> None:
        """Add a library. Its name and functions must not exist yet."""
        self.libraries[library.name] = library
        for function in library.functions.values():
            self.functions[function.name.lower()] = function

    def unlink(self, library: Library) -> None:
        del self.libraries[library.name]
        for function in library.functions.values():
            self.functions.pop(function.name.lower(), None)

    def refuse_collision(self, functions: dict[bytes, Function], replaced: Iterable[Library] = ()) -> None:
        """Raise LibraryError if one of ``functions`` exists already, outside the ``replaced`` libraries."""
        leaving = {name.lower() for library in replaced for name in library.functions}
        for function in functions.values():
            if function.name.lower() in self.functions and function.name.lower() not in leaving:
                raise LibraryError(b"Function %b already exists" % function.name)

    def join(self, other: Collection, *, replace: bool, begin_write: Callable[[], None] | None = None) -> None:
        """Add all libraries of ``other``, or none. Raises LibraryError. ``begin_write`` is called after the checks."""
        replaced = [self.libraries[name] for name in other.libraries if name in self.libraries]
        if replaced and not replace:
            raise LibraryError(b"Library %b already exists" % replaced[0].name)
        for library in other.libraries.values():
            self.refuse_collision(library.functions, replaced)
        if begin_write is not None:
            begin_write()
        for library in replaced:
            self.unlink(library)
        for library in other.libraries.values():
            self.link(library)


def is_valid_name(name: bytes) -> bool:
    """Return whether a library or function may have this name."""
    return bool(name) and _NAME_BYTES.issuperset(name)


class FunctionStore:
    """The function libraries of one server."""

    def __init__(self, make_engine: Callable[[Callable[..., None]], LuaEngine]) -> None:
        """``make_engine`` gets :meth:`register`."""
        self._make_engine = make_engine
        self._engine: LuaEngine | None = None
        self.current = Collection()
        self._loading: Library | None = None
        self.loading_until_ms: int | None = None
        """Deadline of the library that is being loaded (monotonic); None: no limit."""

    @property
    def engine(self) -> LuaEngine:
        """The interpreter of all libraries, created on first use."""
        if self._engine is None:
            self._engine = self._make_engine(self.register)
        return self._engine

    @property
    def is_loading(self) -> bool:
        """True while the code of a library runs."""
        return self._loading is not None

    def used_bytes(self) -> int:
        """Return the memory use of the interpreter, or the minimum if it does not exist yet."""
        return LuaEngine.IDLE_BYTES if self._engine is None else self._engine.used_bytes()

    def sweep(self) -> None:
        """Collect the interpreter's garbage if that is quick."""
        if self._engine is not None:
            self._engine.sweep()

    def sources(self) -> list[bytes]:
        """Return the code of all libraries, as snapshots store it."""
        return [library.code for library in self.current.libraries.values()]

    def replace_all(self, collection: Collection) -> None:
        self.current = collection
        if self._engine is not None:
            self._engine.expect_garbage()

    def load(
        self,
        code: bytes,
        *,
        replace: bool,
        into: Collection | None = None,
        until_ms: int | None = None,
        begin_write: Callable[[], None] | None = None,
    ) -> bytes:
        """Load a library and return its name. Raises LibraryError."""
        collection = self.current if into is None else into
        try:
            header = read_library_header(code)
        except HeaderError as problem:
            raise LibraryError(problem.message) from None
        if not is_valid_name(header.name):
            raise LibraryError(_BAD_NAME)
        if header.engine.upper() != ENGINE_NAME:
            raise LibraryError(b"Engine '%b' not found" % header.engine)
        if header.name in collection.libraries and not replace:
            raise LibraryError(b"Library '%b' already exists" % header.name)
        loaded = Collection()
        loaded.link(self._run(header.name, code, header.size, until_ms))
        collection.join(loaded, replace=True, begin_write=begin_write)
        return header.name

    def _run(self, name: bytes, code: bytes, header_size: int, until_ms: int | None) -> Library:
        try:
            engine = self.engine
        except LuaMissing:
            raise LibraryError(MISSING.removeprefix(b"ERR ")) from None
        try:
            chunk = engine.compile(code[header_size:], "@user_function")
        except CompileError as problem:
            raise LibraryError(b"Error compiling function: " + problem.message) from None
        library = self._loading = Library(name, code)
        self.loading_until_ms = until_ms
        try:
            failure = engine.load_library(chunk)
        finally:
            self._loading = self.loading_until_ms = None
        if failure is not None:
            raise LibraryError(b"Error registering functions: " + failure)
        if not library.functions:
            raise LibraryError(b"No functions registered")
        return library

    # redis.register_function ------------------------------------------------------------------------------------------

    def register(self, *arguments: Any) -> None:
        """Register a function; called by a library that is being loaded. Raises ScriptFailure."""
        library = self._loading
        if library is None:
            raise ScriptFailure(b"ERR redis.register_function can only be called on FUNCTION LOAD command")
        if not 1 <= len(arguments) <= 2:
            raise ScriptFailure(b"ERR wrong number of arguments to redis.register_function")
        function = _named(arguments[0]) if len(arguments) == 1 else _positional(*arguments)
        if not is_valid_name(function.name):
            raise ScriptFailure(b"ERR " + _BAD_NAME)
        if function.name in library.functions:
            raise ScriptFailure(b"ERR Function already exists in the library")
        library.functions[function.name] = function


def _is_function(value: Any) -> bool:
    return lua_type(value) == "function" or (callable(value) and lua_type(value) is None)


def _positional(name: Any, callback: Any) -> Function:
    text = tostring(name)
    if text is None:
        raise ScriptFailure(b"ERR first argument to redis.register_function must be a string")
    if not _is_function(callback):
        raise ScriptFailure(b"ERR second argument to redis.register_function must be a function")
    return Function(text, LuaFunction(callback), None, 0)


def _named(table: Any) -> Function:
    if lua_type(table) != "table":
        raise ScriptFailure(
            b"ERR calling redis.register_function with a single argument is only applicable to Lua table "
            b"(representing named arguments)."
        )
    name: bytes | None = None
    description: bytes | None = None
    callback: Any = None
    flags = 0
    for key, value in table.items():
        word = tostring(key)
        if word is None:
            raise ScriptFailure(b"ERR named argument key given to redis.register_function is not a string")
        match word.lower():
            case b"function_name":
                name = tostring(value)
                if name is None:
                    raise ScriptFailure(b"ERR function_name argument given to redis.register_function must be a string")
            case b"description":
                description = tostring(value)
                if description is None:
                    raise ScriptFailure(b"ERR description argument given to redis.register_function must be a string")
            case b"callback":
                if not _is_function(value):
                    raise ScriptFailure(b"ERR callback argument given to redis.register_function must be a function")
                callback = value
            case b"flags":
                flags = _flags(value)
            case _:
                raise ScriptFailure(b"ERR unknown argument given to redis.register_function")
    if name is None:
        raise ScriptFailure(b"ERR redis.register_function must get a function name argument")
    if callback is None:
        raise ScriptFailure(b"ERR redis.register_function must get a callback argument")
    return Function(name, LuaFunction(callback), description, flags)


def _flags(table: Any) -> int:
    if lua_type(table) != "table":
        raise ScriptFailure(
            b"ERR flags argument to redis.register_function must be a table representing function flags"
        )
    flags = 0
    position = 1
    while (name := table[position]) is not None:
        flag = FLAG_NAMES.get((tostring(name) or b"").lower())
        if flag is None:
            raise ScriptFailure(b"ERR unknown flag given")
        flags |= flag
        position += 1
    return flags
