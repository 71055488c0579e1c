-- Finds the null pointer as a Lua value ("light userdata"), which no Lua function returns.
--
-- When Python asks for the length of an empty table, lupa passes the length on as a pointer. The pointer is then on the
-- stack of a C function.
--
-- Returns the empty table, a function to call before its length is taken, and a function to call afterwards. The latter
-- returns the pointer, or another userdata value if lupa works differently.

local newproxy, type, sethook, getlocal = newproxy, type, debug.sethook, debug.getlocal
local found

local function look_at_returning_function()
    local index = 1
    while true do
        local name, value = getlocal(2, index)
        if not name then
            return
        end
        if type(value) == "userdata" then
            found = value
        end
        index = index + 1
    end
end

local function watch()
    sethook(look_at_returning_function, "r")
end

local function take()
    sethook()
    return found or newproxy()
end

return {}, watch, take
