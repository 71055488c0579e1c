-- pcall and xpcall. Scripts can catch errors with them, but not the error that ends the script.

local sandbox = ...

local error, find, pcall, select, type, xpcall = error, string.find, pcall, select, type, xpcall
local base, presentable, state = sandbox.base, sandbox.presentable, sandbox.state

-- After an overflow of the C stack there is no room for the hook either. A script that caught this error and continued
-- at the same depth could not be interrupted.
local function is_overflow(failure)
    return type(failure) == "string"
        and (find(failure, "C stack overflow", 1, true) or failure == "error in error handling")
end

local function pass_on_overflow(failure)
    if is_overflow(failure) then
        error(failure, 0)
    end
end

-- Before Redis 7 errors were strings. pcall therefore still returns the text of an error that is a table.
local function caught(done, ...)
    if done then
        return true, ...
    end
    local failure = presentable((...))
    pass_on_overflow(failure)
    if type(failure) == "table" then
        local text = failure.err
        if type(text) == "string" or type(text) == "number" then
            failure = text
        end
    end
    return false, failure
end

function base.pcall(...)
    if select("#", ...) == 0 then
        return false, "attempt to call a boolean value"  -- As in Redis, whose pcall does not check its arguments.
    end
    return caught(pcall(...))
end

local function resumed(done, ...)
    if done then
        return true, ...
    end
    local failure = presentable((...))
    pass_on_overflow(failure)
    return false, failure
end

-- Marks the result of a handler that failed itself.
local handler_failed = {}

local function handled(done, ...)
    if not done and (...) == handler_failed then
        return false, "error in error handling"
    end
    return resumed(done, ...)
end

local function without_handler(done, ...)
    if done then
        return true, ...
    end
    return false, presentable((...))
end

function base.xpcall(...)
    local body, handler = ...
    if type(handler) == "function" then
        return handled(xpcall(body, function(failure)
            -- Errors of the hook and errors for lack of stack space are passed on without the script's handler: no hook
            -- runs in it.
            if state.each_line or is_overflow(failure) then
                return failure
            end
            local done, result = pcall(handler, presentable(failure))
            if done or state.each_line or is_overflow(result) then
                return result
            end
            return handler_failed
        end))
    end
    return without_handler(xpcall(...))
end

sandbox.pass_on_overflow, sandbox.resumed = pass_on_overflow, resumed
