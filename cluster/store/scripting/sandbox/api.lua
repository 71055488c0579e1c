-- The table `redis` for scripts and functions, and the smaller one for the bodies of libraries.

local sandbox = ...

local as_function, getinfo, lower, pairs, select, type = python.as_function, debug.getinfo, string.lower, pairs, select, type
local host, protect, quick, refuse_unknown, state = sandbox.host, sandbox.protect, sandbox.quick, sandbox.refuse_unknown, sandbox.state

local compat_mode, log = sandbox.compat_mode, as_function(host.log)

local function common_api()
    local api = { log = log, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }
    for name, value in pairs(compat_mode.constants) do
        api[name] = value
    end
    return api
end

local api = common_api()

-- Above this number, arguments are passed in a table. Passed singly, each argument costs more than the one before, and
-- the stack has no room for all that a script may pass.
local ARGUMENTS_MAX = 64

-- A status reply comes as a second value, because Lua creates its table faster than Python.
local function caller_of(call, call_many)
    return function(...)
        local value, status
        if select("#", ...) > ARGUMENTS_MAX then
            value, status = call_many(select("#", ...), { ... })
        else
            value, status = call(...)
        end
        if status then
            return { ok = status }
        end
        return value
    end
end

api.call = caller_of(as_function(host.call), as_function(host.call_many))
api.pcall = caller_of(as_function(host.try_call), as_function(host.try_call_many))

-- The compiled build runs most calls in C (script_calls.c), which leaves the others to these functions.
sandbox.any_call, sandbox.any_pcall = api.call, api.pcall
if quick.quicken then
    for name, finish in pairs({ call = quick.finish_call, pcall = quick.finish_try_call }) do
        api[name] = quick.quicken(quick.run_address, quick.memory_max_kb, api[name], caller_of(as_function(finish)), quick.run,
            compat_mode.has_short_doubles and 1 or 0)
        sandbox.callers[api[name]] = true
    end
end

for _, name in pairs({ "acl_check_cmd", "error_reply", "set_repl", "setresp", "sha1hex", "status_reply" }) do
    api[name] = as_function(host[name])
end
api.REPL_NONE, api.REPL_AOF, api.REPL_SLAVE, api.REPL_REPLICA, api.REPL_ALL = 0, 1, 2, 2, 3
if not sandbox.is_function_engine then
    function api.breakpoint()
        return state.is_debugging and state.debugger.break_next()
    end
    function api.debug(...)
        if state.is_debugging then
            state.debugger.debug(...)
        end
    end
    function api.replicate_commands()
        return true
    end
end

-- Python must not iterate over a table with a function of the server in it: lupa loses its position there, and Lua's
-- error then jumps over Python's frames. Nor may Python run a metamethod. So it gets a plain copy of named arguments.
local function wrapped(value)
    return type(value) == "function" and getinfo(value, "S").what == "C" and function(...) return value(...) end or value
end

local function plain_copy(named)
    local copy = {}
    for key, value in pairs(sandbox.hidden[named] or named) do
        if type(key) == "string" and lower(key) == "flags" and type(value) == "table" then
            local flags = {}
            while value[#flags + 1] ~= nil do
                flags[#flags + 1] = wrapped(value[#flags + 1])
            end
            value = flags
        end
        copy[wrapped(key)] = wrapped(value)
    end
    return copy
end

local register = as_function(host.register_function)
local function register_function(...)
    if select("#", ...) == 1 and type(...) == "table" then
        register(plain_copy(...))
    else
        register(...)
    end
end

-- The only globals that the body of a library has.
local library_api = common_api()
library_api.register_function = register_function
local library_globals, protected_api = {}, protect(refuse_unknown(library_api))
for _, name in pairs(compat_mode.api_names) do
    library_globals[name] = protected_api
end
sandbox.library_globals = refuse_unknown(library_globals)

sandbox.libraries.redis = api
if compat_mode.has_clock then
    sandbox.libraries.os = { clock = os.clock }
end
