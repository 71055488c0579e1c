-- The sandbox for scripts: its globals, its read-only tables, and the functions that run a script.
--
-- All scripts share these tables, so one script could change what the next one sees. Therefore they are read-only.
-- Standard Lua 5.1 has no read-only tables; Redis adds them to its own copy. Here scripts get an empty table instead of
-- the real one. Its metatable reads from the hidden real table and refuses assignments. Functions of the base library
-- that would notice the difference (next, rawset, getmetatable, ...) know which empty table stands for which real one.
--
-- Scripts must never get a value that is a Python object. Functions of the server come as C functions (lupa's
-- as_function), which keep their object in an upvalue. When such a function fails, the error is a Python object. Every
-- function with which a script could catch it (pcall, xpcall, coroutine.resume, load) turns it into a table.
--
-- The sandbox has several parts, one per file. They run once, in the order below, and share the table `sandbox`. A part
-- reads what earlier parts have put there. Each part copies the Lua functions that it needs into locals when it runs,
-- because Lua's globals are removed afterwards. Scripts see other functions under the same names. All parts have the
-- same source name in errors.
--
-- Redis 7.0.15: script_lua.c, eval.c, function_lua.c; lapi.c and lvm.c of its Lua.

local host, quick, sources, compat_mode, is_function_engine = ...

local loadstring, pairs = loadstring, pairs
local raw_globals = _G

local sandbox = {
    host = host, quick = quick, compat_mode = compat_mode, is_function_engine = is_function_engine,
    -- The source name of every part; see errors.lua.
    name = "=\1redis",
    -- The base library and the other libraries as scripts see them, before they are made read-only.
    base = {}, libraries = {},
}

local function copy(library)
    local result = {}
    for name, value in pairs(library) do
        result[name] = value
    end
    return result
end

sandbox.copy = copy

for _, name in pairs({
    "read_only", "errors", "hooks", "base", "catching", "code", "strings", "tables", "coroutines", "maths", "api",
}) do
    loadstring(sources[name], sandbox.name)(sandbox)
end

local globals, hidden, shown_metatable, protect, refuse_unknown = sandbox.globals, sandbox.hidden, sandbox.shown_metatable, sandbox.protect, sandbox.refuse_unknown

for name, value in pairs(sandbox.base) do
    globals[name] = value
end
for name, library in pairs(sandbox.libraries) do
    globals[name] = protect(library)
end
for _, name in pairs(compat_mode.api_names) do
    globals[name] = globals.redis
end
for _, name in pairs({ "cjson", "cmsgpack", "struct", "bit" }) do
    if raw_globals[name] then
        globals[name] = protect(raw_globals[name])
    end
end
shown_metatable[sandbox.string_metatable] = protect({ __index = globals.string })
refuse_unknown(globals)
if not is_function_engine then
    for _, name in pairs(compat_mode.api_names) do
        globals["__" .. name .. "__err__handler"] = sandbox.describe
    end
end

loadstring(sources.replies, sandbox.name)(sandbox)
local offered = loadstring(sources.running, sandbox.name)(sandbox)

-- Remove all globals of Lua. lupa itself looks for `debug` and must not get an error, so the table stays.
for name in pairs(copy(raw_globals)) do
    raw_globals[name] = nil
end
sandbox.host, sandbox.quick = nil, nil

return offered
