#!lua flags=allow-cross-slot-keys
-- Runs a transaction on a master of a Redis Cluster, where only a script can write to several slots atomically.
-- ARGV: the names of the guard and the marker; the marker after success and after an error; runs of commands in RESP.
-- Returns the error of a command, or nil.

local function run(commands)
    local at = 1
    local function length()
        local stop = string.find(commands, '\r', at, true)
        local number = tonumber(string.sub(commands, at + 1, stop - 1))
        at = stop + 2
        return number
    end
    while at <= #commands do
        local words = {}
        for word = 1, length() do
            local bytes = length()
            words[word] = string.sub(commands, at, at + bytes - 1)
            at = at + bytes + 2
        end
        redis.call(unpack(words))
    end
end

redis.call('DEL', ARGV[1])
local is_whole, why = pcall(function()
    for number = 5, #ARGV do run(ARGV[number]) end
end)
redis.call('SELECT', 0)
redis.call('SET', ARGV[2], is_whole and ARGV[3] or ARGV[4])
if not is_whole then return type(why) == 'table' and why.err or tostring(why) end
