-- Keeps scripts interruptible: Lua calls the hook every HOOK_INSTRUCTIONS instructions, and the server then decides
-- whether the script may continue. Also holds the state of the running script for other parts.

local sandbox = ...

local error, sethook = error, debug.sethook
local interrupt = python.as_function(sandbox.host.interrupt)

local HOOK_INSTRUCTIONS = 100000

local state = {
    -- True once the script must end: the hook then runs for every line.
    each_line = false,
    -- True while the hook still runs for every line although the script has ended.
    is_resetting = false,
    -- True while a script or function runs, but not while a library is loaded.
    is_running = false,
    -- The functions of debugger.lua, after a script has been debugged; and whether a script is being debugged now.
    debugger = nil,
    is_debugging = false,
}
-- Errors that end a script, by the number that the server returns. Their texts are constants, as memory may be used up.
local endings = {
    function() return { err = "ERR Script killed by user with SCRIPT KILL..." } end,
    function() return { err = "ERR FUNCTION LOAD timeout" } end,
    function() return { err = "ERR not enough memory" } end,
}

-- Raises the error again on every further line, so that a script cannot continue by catching it with pcall.
local function hook()
    local ending = not state.is_resetting and interrupt()
    if ending then
        state.each_line = true
        sethook(hook, "l")
        error(endings[ending](), 0)
    end
end

local function reset_hook()
    sethook(hook, "", HOOK_INSTRUCTIONS)
    state.each_line, state.is_resetting = false, false
end

-- Sets the hook of a new coroutine. Each coroutine has its own hook; without one it could run forever.
local function hook_thread(thread)
    if state.is_debugging and not state.each_line then
        sethook(thread, state.debugger.hook, "l", HOOK_INSTRUCTIONS)
    else
        sethook(thread, hook, state.each_line and "l" or "", state.each_line and 0 or HOOK_INSTRUCTIONS)
    end
end

sandbox.state, sandbox.hook, sandbox.reset_hook = state, hook, reset_hook
sandbox.hook_thread, sandbox.HOOK_INSTRUCTIONS = hook_thread, HOOK_INSTRUCTIONS
