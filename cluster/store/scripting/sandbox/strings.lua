-- The string library. Patterns are checked before they are passed to the C functions.

local sandbox = ...

local error, pairs, select, type = error, pairs, select, type
local dump, find, gmatch, gsub, match = string.dump, string.find, string.gmatch, string.gsub, string.match
local is_ours, mismatch, refuse_argument = sandbox.is_ours, sandbox.mismatch, sandbox.refuse_argument

-- lstrlib.c recurses for every quantifier of a pattern, so more of them could overflow the C stack.
local QUANTIFIERS_MAX = 5000

-- Each quantifier follows an item, so a short pattern needs no count. Escaped ones count too, which errs on the safe side.
local function is_too_complex(pattern)
    return #pattern > 2 * QUANTIFIERS_MAX and select(2, gsub(pattern, "[*+?-]", "")) > QUANTIFIERS_MAX
end

local strings = sandbox.copy(string)

-- Raises an error for an invalid subject or pattern, and for a pattern that is too complex. The error names the calling
-- function.
local function check_pattern(is_plain, ...)
    local subject, pattern = ...
    local subject_type, pattern_type = type(subject), type(pattern)
    if subject_type ~= "string" and subject_type ~= "number" then
        refuse_argument(1, mismatch("string", 1, ...), 1)
    elseif pattern_type ~= "string" and pattern_type ~= "number" then
        refuse_argument(2, mismatch("string", 2, ...), 1)
    elseif not is_plain and pattern_type == "string" and is_too_complex(pattern) then
        error("pattern too complex", 3)
    end
end

function strings.find(...)
    check_pattern((select(4, ...)), ...)
    return find(...)
end

for name, function_of_c in pairs({ gmatch = gmatch, gsub = gsub, match = match }) do
    strings[name] = function(...)
        check_pattern(false, ...)
        return function_of_c(...)
    end
end

strings.gfind = strings.gmatch
sandbox.string_metatable.__index = strings

function strings.dump(...)
    if is_ours((...)) then
        error("unable to dump given function", 2)
    end
    return dump(...)
end

sandbox.libraries.string = strings
