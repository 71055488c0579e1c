-- Functions that the four libraries share: errors as C functions raise them, arguments as the C API reads them, IEEE
-- 754.
--
-- A script must not see a difference from Redis's libraries, which are written in C. Errors therefore contain the
-- position of the script's call, argument errors also the name by which the function was called. Numbers are accepted
-- as strings.
--
-- Neither this file nor the libraries read globals or call functions of a script. A script may therefore change its
-- globals, including string and table, without effect on them, and getfenv shows an empty table.
--
-- Redis 7.0.15: deps/lua/src/lauxlib.c, lapi.c.

local ceil, floor, frexp, ldexp, huge = math.ceil, math.floor, math.frexp, math.ldexp, math.huge
local byte, char, find, format = string.byte, string.char, string.find, string.format
local error, pcall, select, tonumber, tostring, type, unpack = error, pcall, select, tonumber, tostring, type, unpack
local getinfo, next = debug.getinfo, next

setfenv(1, {})

local support = {}

-- Greatest number of Lua stack slots for a C function (LUAI_MAXCSTACK). The libraries count the slots that Redis's C
-- code would use, because that limits the nesting of data.
support.MOST_SLOTS = 8000

-- Errors ---------------------------------------------------------------------------------------------------------

local failure = { message = "", position = nil }

-- Ends the running library function with an error, as luaL_error does.
local function fail(message)
    failure.message, failure.position = message, nil
    error(failure)
end

-- Ends the running library function with an error about one of its arguments (luaL_argerror).
local function fail_argument(position, message)
    failure.message, failure.position = message, position
    error(failure)
end

-- Raises an error without a position, as the Lua core does while a C function runs.
local function fail_without_position(message)
    error(message, 0)
end

-- The library functions that a fast path in C calls, so that the script is one stack level further away.
local is_wrapped = {}

-- Replaces the functions of a library that have a fast path; see cluster/base/native/script_libraries.c.
function support.add_fast_paths(library_name, library, accelerate)
    for name, reference in next, library do
        local fast = accelerate(library_name .. "." .. name, reference)
        if fast then
            library[name], is_wrapped[reference] = fast, true
        end
    end
end

-- Creates the library function `name`, which calls body(argument count, arguments...).
--
-- The body returns one result, or a table of results and their number. Errors get the position of the script's call, so
-- this function must not use tail calls.
function support.guard(name, body)
    return function(...)
        local done, result, count = pcall(body, select("#", ...), ...)
        if done then
            if not count then
                return result
            elseif count > 4 then
                -- A C function may return a few more values than unpack, whose own arguments count too.
                return result[1], result[2], result[3], result[4], unpack(result, 5, count)
            end
            return unpack(result, 1, count)
        end
        if result ~= failure then
            error(result, 0)
        end
        local message, position = failure.message, failure.position
        local level = is_wrapped[getinfo(1, "f").func] and 2 or 1
        if position then
            local called = getinfo(level, "n")
            -- After a tail call in the script the name is missing, although a C function would know it.
            local shown = called.name or (getinfo(level + 1, "S").what == "tail" and name) or "?"
            if called.namewhat == "method" then
                position = position - 1
            end
            if called.namewhat == "method" and position == 0 then
                message = format("calling '%s' on bad self (%s)", shown, message)
            else
                message = format("bad argument #%d to '%s' (%s)", position, shown, message)
            end
        end
        error(message, level + 1)
    end
end

support.fail, support.fail_argument, support.fail_without_position = fail, fail_argument, fail_without_position

-- Arguments ------------------------------------------------------------------------------------------------------

local function fail_type(wanted, value, position, count)
    fail_argument(position, format("%s expected, got %s", wanted, position > count and "no value" or type(value)))
end

-- luaL_checklstring.
function support.check_string(value, position, count)
    if type(value) == "string" then
        return value
    end
    if type(value) ~= "number" then
        fail_type("string", value, position, count)
    end
    return tostring(value)
end

-- luaL_checknumber.
local function check_number(value, position, count)
    if type(value) == "number" then
        return value
    end
    local number = type(value) == "string" and tonumber(value) or nil
    if not number then
        fail_type("number", value, position, count)
    end
    return number
end

support.check_number = check_number

-- Converts a double to a 64-bit integer. Numbers that do not fit become the smallest integer, as on x86-64.
local function to_int64(number)
    if number >= -2 ^ 63 and number < 2 ^ 63 then
        return number < 0 and ceil(number) or floor(number)
    end
    return -2 ^ 63
end

-- luaL_checkinteger.
function support.check_integer(value, position, count)
    return to_int64(check_number(value, position, count))
end

-- luaL_optinteger.
function support.optional_integer(value, position, count, default)
    if value == nil then
        return default
    end
    return to_int64(check_number(value, position, count))
end

-- Converts a 64-bit integer to a C int.
function support.to_int32(integer)
    local low = integer % 2 ^ 32
    return low < 2 ^ 31 and low or low - 2 ^ 32
end

-- Bits -----------------------------------------------------------------------------------------------------------

-- AND of two hexadecimal digits.
local BOTH = {}
for a = 0, 15 do
    for b = 0, 15 do
        local both = 0
        for bit = 0, 3 do
            if floor(a / 2 ^ bit) % 2 == 1 and floor(b / 2 ^ bit) % 2 == 1 then
                both = both + 2 ^ bit
            end
        end
        BOTH[a * 16 + b] = both
    end
end

-- Returns the AND of two numbers that are not negative. The other bit operations are derived from it.
function support.both(a, b)
    local result, weight = 0, 1
    while a > 0 and b > 0 do
        local a_digit, b_digit = a % 16, b % 16
        result = result + BOTH[a_digit * 16 + b_digit] * weight
        a, b, weight = (a - a_digit) / 16, (b - b_digit) / 16, weight * 16
    end
    return result
end

-- Numbers as bytes, highest first --------------------------------------------------------------------------------

local function bytes_of_32(number)
    return char(floor(number / 2 ^ 24), floor(number / 2 ^ 16) % 256, floor(number / 256) % 256, number % 256)
end

support.bytes_of_32 = bytes_of_32

local function round_half_even(number)
    local whole = floor(number)
    local rest = number - whole
    if rest > 0.5 or (rest == 0.5 and whole % 2 == 1) then
        return whole + 1
    end
    return whole
end

local function is_negative(number)
    return number < 0 or (number == 0 and 1 / number < 0) or (number ~= number and byte(tostring(number)) == 45)
end

-- Returns the bytes of a number rounded to a float.
function support.bytes_of_float(number)
    local sign = is_negative(number) and 0x80000000 or 0
    if number ~= number then
        return bytes_of_32(sign + 0x7fc00000)
    end
    local size = number < 0 and -number or number
    if size == 0 then
        return bytes_of_32(sign)
    elseif size == huge then
        return bytes_of_32(sign + 0x7f800000)
    end
    local bits
    local mantissa, exponent = frexp(size)
    if exponent > 128 then
        bits = 0x7f800000
    elseif exponent < -125 then
        bits = round_half_even(ldexp(size, 149))
    else
        -- If the mantissa is rounded up to a power of two, it carries into the exponent. The greatest number then
        -- becomes infinity.
        bits = (exponent + 125) * 2 ^ 23 + round_half_even(mantissa * 2 ^ 24)
    end
    return bytes_of_32(sign + bits)
end

function support.bytes_of_double(number)
    local sign = is_negative(number) and 0x80000000 or 0
    if number ~= number then
        return bytes_of_32(sign + 0x7ff80000) .. bytes_of_32(0)
    end
    local size = number < 0 and -number or number
    if size == 0 then
        return bytes_of_32(sign) .. bytes_of_32(0)
    elseif size == huge then
        return bytes_of_32(sign + 0x7ff00000) .. bytes_of_32(0)
    end
    local mantissa, exponent = frexp(size)
    local field, fraction
    if exponent < -1021 then
        field, fraction = 0, ldexp(size, 1074)
    else
        field, fraction = exponent + 1022, mantissa * 2 ^ 53 - 2 ^ 52
    end
    local high = floor(fraction / 2 ^ 32)
    return bytes_of_32(sign + field * 2 ^ 20 + high) .. bytes_of_32(fraction - high * 2 ^ 32)
end

local NAN = huge - huge
local POSITIVE_NAN = is_negative(NAN) and -NAN or NAN

local function from_fields(negative, field, fraction, most, bias, width)
    local number
    if field == most then
        number = fraction == 0 and huge or POSITIVE_NAN
    elseif field == 0 then
        number = ldexp(fraction, 1 - bias - width)
    else
        number = ldexp(fraction + ldexp(1, width), field - bias - width)
    end
    return negative and -number or number
end

function support.float_of_bytes(bytes, position)
    local a, b, c, d = byte(bytes, position, position + 3)
    local field, fraction = (a % 128) * 2 + floor(b / 128), ((b % 128) * 256 + c) * 256 + d
    return from_fields(a > 127, field, fraction, 255, 127, 23)
end

function support.double_of_bytes(bytes, position)
    local a, b, c, d, e, f, g, h = byte(bytes, position, position + 7)
    local field, low = (a % 128) * 16 + floor(b / 16), ((e * 256 + f) * 256 + g) * 256 + h
    local fraction = ((b % 16) * 0x10000 + c * 256 + d) * 2 ^ 32 + low
    return from_fields(a > 127, field, fraction, 2047, 1023, 52)
end

return support
