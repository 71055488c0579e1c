-- Errors as scripts see them: with the script's position and Redis's text, without positions in the sandbox.

local sandbox = ...

local error, getinfo, next, select, setmetatable = error, debug.getinfo, next, select, setmetatable
local tonumber, tostring, type = tonumber, tostring, type
local byte, floor, format, gsub = string.byte, math.floor, string.format, string.gsub
local unwrap = python.as_function(sandbox.host.unwrap)

-- Beginning of errors that C functions raise when a function of the sandbox called them.
local OURS = "^\1redis:%d+: "

-- Source names of the Lua code whose functions are C functions in Redis.
local native = { [sandbox.name] = true, ["=support"] = true, ["=cjson"] = true, ["=cmsgpack"] = true, ["=struct"] = true, ["=bit"] = true }

-- Functions in C that call functions of the sandbox.
local callers = setmetatable({}, { __mode = "k" })
for _, library in next, { cmsgpack, struct, bit } do
    for _, value in next, library do
        if type(value) == "function" then
            callers[value] = true
        end
    end
end

-- Returns a table for an error that is a Python object. Removes our positions from a text. Returns other values
-- unchanged.
local function presentable(failure)
    local kind = type(failure)
    if kind == "userdata" then
        return unwrap(failure)
    elseif kind == "string" and byte(failure) == 1 then
        return (gsub(failure, OURS, ""))
    end
    return failure
end

-- Returns the innermost function of a script at or above `level` (counted from the caller).
--
-- Like Redis it skips one C function, and also the functions of the sandbox that replace C functions.
local function script_frame(level)
    level = level + 1
    local info = getinfo(level, "Slf")
    if info and info.what == "C" then
        level = level + 1
        info = getinfo(level, "Slf")
    end
    local passed_ours = false
    while info and (native[info.source] or callers[info.func] or passed_ours and info.what == "tail") do
        passed_ours = true
        level = level + 1
        info = getinfo(level, "Slf")
    end
    -- If a script ends with a tail call to one of our functions, the script is no longer on the stack.
    if passed_ours and info and info.what == "C" then
        return nil
    end
    return info
end

-- Returns the position of a function that has a single line, or nil. A function of the server has no lines, and a
-- library can register one: redis.register_function('f', redis.log).
local function only_position(called)
    local info = type(called) == "function" and getinfo(called, "SL")
    if not (info and info.activelines) then
        return nil
    end
    info.activelines[0] = nil -- Added by varargs.py.
    local line = next(info.activelines)
    return next(info.activelines, line) == nil and { source = info.source, currentline = line } or nil
end

-- The error handler of xpcall: turns an error into a table with its position in the script.
local function describe(failure)
    local info = script_frame(2)
    local is_last_call = not info
    info = info or only_position(sandbox.state.called)
    if type(failure) == "userdata" then
        failure = unwrap(failure)
    end
    if type(failure) ~= "table" then
        local text = tostring(failure)
        local position = info and info.currentline > 0 and gsub(info.source, "^@", "") .. ":" .. info.currentline .. ": " or ""
        if byte(text) == 1 then
            text = gsub(text, OURS, (gsub(position, "%%", "%%%%")))
        elseif is_last_call then
            text = position .. text
        end
        failure = { err = "ERR " .. text }
    end
    if info then
        failure.source = info.source
        failure.line = info.currentline
    end
    return failure
end

-- Returns whether the value is one of our functions that are C functions in Redis.
local function is_ours(value)
    return type(value) == "function" and (callers[value] or native[getinfo(value, "S").source])
end

-- Raises an error about an argument of the calling function, with the text of luaL_argerror.
--
-- `above` selects a function that many calls further up.
local function refuse_argument(position, problem, above)
    local level = 2 + (above or 0)
    local called = getinfo(level, "n")
    if called.namewhat == "method" then
        position = position - 1
        if position == 0 then
            error(format("calling '%s' on bad self (%s)", called.name, problem), level + 1)
        end
    end
    error(format("bad argument #%d to '%s' (%s)", position, called.name or "?", problem), level + 1)
end

-- Returns the text of luaL_typerror for argument `position` of ...
local function mismatch(expected, position, ...)
    local got = select("#", ...) < position and "no value" or type((select(position, ...)))
    return format("%s expected, got %s", expected, got)
end

-- Converts an argument as luaL_checkint does; returns nil and the problem if it is invalid.
local function to_int(position, ...)
    local value = (select(position, ...))
    local number = tonumber(value)
    if type(value) ~= "number" and (type(value) ~= "string" or not number) then
        return nil, mismatch("number", position, ...)
    end
    if number ~= number or number >= 2 ^ 63 or number < -2 ^ 63 then
        return 0
    end
    number = number < 0 and -floor(-number) or floor(number)
    number = number % 2 ^ 32
    return number < 2 ^ 31 and number or number - 2 ^ 32
end

sandbox.callers = callers
sandbox.native, sandbox.is_ours, sandbox.presentable, sandbox.describe = native, is_ours, presentable, describe
sandbox.refuse_argument, sandbox.mismatch, sandbox.to_int = refuse_argument, mismatch, to_int
