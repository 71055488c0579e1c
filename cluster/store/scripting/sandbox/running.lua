-- Runs scripts, functions and the bodies of libraries. Returns the functions that cluster/store/scripting/engine.py calls.

local sandbox = ...

local error, next, pcall, rawget, select, setfenv, setmetatable = error, next, pcall, rawget, select, setfenv, setmetatable
local tostring, type, unpack, xpcall = tostring, type, unpack, xpcall
local byte, concat, find, format, gsub, match = string.byte, table.concat, string.find, string.format, string.gsub, string.match
local api, as_function, getinfo, getlocal, sethook = sandbox.libraries.redis, python.as_function, debug.getinfo, debug.getlocal, debug.sethook
local reset_hook, describe, encode, globals, hidden = sandbox.reset_hook, sandbox.describe, sandbox.encode, sandbox.globals, sandbox.hidden
local environment, environment_metatable = sandbox.environment, sandbox.environment_metatable
local presentable, restore_collection, state = sandbox.presentable, sandbox.restore_collection, sandbox.state
local HOOK_INSTRUCTIONS = sandbox.HOOK_INSTRUCTIONS

-- Returns the result of a script: a simple value alone, or one of these lists:
--
-- 1 and an encoded reply; 2, text, source, line and whether the error was counted already, where the first three may be
-- nil; 3 and the text of an error that is not a table.
local function outcome(done, value)
    state.is_running = false
    restore_collection()
    if done then
        local kind = type(value)
        if kind == "number" or kind == "string" or kind == "boolean" then
            return value
        elseif kind == "table" then
            return 1, encode(value)
        end
        return nil
    elseif type(value) ~= "table" then
        value = presentable(value)
        return 3, type(value) == "string" and value or "execution failure"
    end
    local text, source, line = rawget(value, "err"), rawget(value, "source"), rawget(value, "line")
    text = (type(text) == "string" or type(text) == "number") and tostring(text) or nil
    source = (type(source) == "string" or type(source) == "number") and tostring(source) or nil
    line = (type(line) == "string" or type(line) == "number") and tostring(line) or nil
    return 2, text, source, line, rawget(value, "ignore_error_stats_update") == true
end

-- In the functions below, the code after xpcall and pcall is on the same line, because the hook may run for each new
-- line.

local function evaluate(chunk, keys, arguments)
    globals.KEYS, globals.ARGV = keys, arguments
    state.is_running, state.called = true, chunk
    local done, value = xpcall(chunk, describe) if state.each_line then state.is_resetting = true reset_hook() end
    return outcome(done, value)
end

-- Runs a script with the debugger's hook instead of the usual one. The debugger sees only calls that Python runs.
local function run_debugged(chunk, keys, arguments)
    local quick_call, quick_pcall = api.call, api.pcall
    api.call, api.pcall = sandbox.any_call, sandbox.any_pcall
    globals.KEYS, globals.ARGV = keys, arguments
    state.is_running, state.is_debugging, state.called = true, true, chunk
    sethook(state.debugger.hook, "l", HOOK_INSTRUCTIONS)
    local done, value = xpcall(chunk, describe) state.is_resetting = state.each_line reset_hook()
    state.is_debugging = false
    api.call, api.pcall = quick_call, quick_pcall
    return outcome(done, value)
end

local function call_function(callback, keys, arguments)
    state.is_running, state.called = true, callback
    local done, value = xpcall(function() return callback(keys, arguments) end, describe) if state.each_line then state.is_resetting = true reset_hook() end
    return outcome(done, value)
end

local run = sandbox.is_function_engine and call_function or evaluate

-- Takes the keys and the arguments singly, because Lua creates small tables faster than Python.
local function run_with(chunk, key_count, ...)
    if key_count == 1 then
        local key = ...
        return run(chunk, { key }, { select(2, ...) })
    end
    return run(chunk, { unpack({ ... }, 1, key_count) }, { select(key_count + 1, ...) })
end

-- The compiled build calls `run` from C (script_runs.c), which finds the scripts here. Python keeps them alive.
local numbered, last_number = setmetatable({}, { __mode = "v" }), 0
local address = sandbox.quick.prepare_runs and sandbox.quick.prepare_runs(run, numbered, sandbox.quick.memory_max_kb)

local function give_number(chunk)
    last_number = last_number + 1
    numbered[last_number] = chunk
    return last_number
end

-- Runs the body of a library, which registers functions. Returns true, or false and the text of the error.
local function load_library(chunk)
    environment_metatable.__index = sandbox.library_globals
    local done, failure = pcall(chunk) if state.each_line then state.is_resetting = true reset_hook() end
    environment_metatable.__index = globals
    restore_collection()
    if done then
        return true
    end
    failure = presentable(failure)
    if type(failure) == "string" then
        return false, "ERR " .. failure
    end
    local text = type(failure) == "table" and rawget(failure, "err")
    return false, type(text) == "string" and text or "(null)"
end

local function adopt(chunk)
    return setfenv(chunk, environment)
end

local function forget_arguments()
    globals.KEYS, globals.ARGV = nil, nil
end

-- Returns `size` new tables.
local function many_tables(size)
    local made = {}
    for index = 1, size do
        made[index] = {}
    end
    return unpack(made)
end

-- Lets an exception of a server function leave Lua. lupa keeps the last one until then.
local fail = as_function(sandbox.host.fail)
local function fail_once_more()
    fail()
end

-- The functions of the sandbox and of Lua that debugger.lua needs. Lua's globals are already removed when it is loaded.
local tools = {
    as_function = as_function, compile = sandbox.compile, globals = globals, hidden = hidden, interrupted = sandbox.hook, native = sandbox.native,
    presentable = presentable, byte = byte, concat = concat, error = error, find = find, format = format, getinfo = getinfo,
    getlocal = getlocal, gsub = gsub, match = match, next = next, pcall = pcall, select = select, setmetatable = setmetatable,
    tostring = tostring, type = type,
}

local function attach_debugger(offered)
    state.debugger = offered
end

reset_hook()

return {
    many_tables = many_tables, adopt = adopt, attach_debugger = attach_debugger, reset_hook = reset_hook,
    fail_once_more = fail_once_more, forget_arguments = forget_arguments, load_library = load_library, run = run,
    run_debugged = run_debugged, run_with = run_with, tools = tools, address = address, give_number = give_number,
}
