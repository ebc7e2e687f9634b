<?php
// phpredis; what is said here is told in ../ordinary-life.
ini_set('memory_limit', '-1');

function value($text, $size)
{
    return substr(str_repeat($text, intdiv($size, strlen($text)) + 1), 0, $size);
}

function judge($found, $text, $size)
{
    return $found === false || $found === null ? 'absent' : ($found === value($text, $size) ? 'same' : 'other');
}

/** phpredis says false where the server has refused, and keeps the reason. */
function checked($link, $reply)
{
    if (!$link->isConnected()) {
        throw new RedisException('the connection is closed');
    }
    $error = $link->getLastError();
    if ($error !== null) {
        $link->clearLastError();
        throw new DomainException($error);
    }
    return $reply;
}

function answer(&$link, $op, $args)
{
    if ($op === 'connect') {
        $link = new Redis();
        $link->connect($args[0], (int) $args[1], 5);
        $link->setOption(Redis::OPT_READ_TIMEOUT, 60);
        $link->setOption(Redis::OPT_MAX_RETRIES, 0);
        $link->ping();
    } elseif ($op === 'set') {
        [$key, $text, $size, $ttl_ms] = $args;
        checked($link, $link->set($key, value($text, (int) $size), $ttl_ms === '0' ? [] : ['px' => (int) $ttl_ms]));
    } elseif ($op === 'get') {
        return judge(checked($link, $link->get($args[0])), $args[1], (int) $args[2]);
    } elseif ($op === 'del') {
        checked($link, $link->del($args[0]));
    } elseif ($op === 'pipe') {
        [$key, $text, $size, $count] = $args;
        $pipe = $link->multi(Redis::PIPELINE);
        for ($n = 0; $n < $count; $n++) {
            $pipe->set("$key:$n", value($text, (int) $size));
            $pipe->get("$key:$n");
            $pipe->del("$key:$n");
        }
        $replies = checked($link, $pipe->exec());
        if ($replies === false) {
            // The node has closed the connection during the send, which phpredis reports only by a notice.
            $link->close();
            throw new RedisException('the connection is closed');
        }
        $found = [];
        for ($n = 1; $n < count($replies); $n += 3) {
            $found[judge($replies[$n], $text, (int) $size)] = true;
        }
        return isset($found['other']) ? 'other' : (isset($found['absent']) ? 'absent' : 'same');
    }
    return 'ok';
}

$link = null;
while (($line = fgets(STDIN)) !== false) {
    $args = explode(' ', trim($line));
    $op = array_shift($args);
    try {
        $said = answer($link, $op, $args);
    } catch (DomainException $error) {
        $said = 'refused ' . $error->getMessage();
    } catch (RedisException $error) {
        // Some refusals are thrown as well.
        $said = ($link->isConnected() ? 'refused ' : 'lost ') . $error->getMessage();
        if ($link->isConnected()) {
            $link->clearLastError();
        }
    }
    echo trim(preg_replace('/\s+/', ' ', $said)), "\n";
}
