//! Tests of the request parser.

use super::*;

const LIMITS: Limits = Limits {
    bulk_bytes_max: 1 << 20,
    frame_bytes_max: 2 << 20,
};

fn all(input: &[u8]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
    pieces(&[input])
}

fn pieces(pieces: &[&[u8]]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
    let mut parser = Parser::default();
    let mut input = BytesMut::new();
    let mut requests = Vec::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        loop {
            match parser.next(&mut input, &LIMITS) {
                Ok(None) => break,
                Ok(Some(args)) => {
                    requests.push(args.iter().map(<[u8]>::to_vec).collect());
                    parser.recycle(args);
                }
                // Shown as a request, so that its position is compared as well.
                Err(error) if !error.ends() => requests.push(vec![error.to_line()]),
                Err(error) => return (requests, Some(error)),
            }
        }
    }
    (requests, None)
}

fn strings(requests: &[Vec<Vec<u8>>]) -> Vec<Vec<String>> {
    let text = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
    requests
        .iter()
        .map(|request| request.iter().map(text).collect())
        .collect()
}

#[test]
fn requests_are_the_same_however_they_are_cut() {
    let stream: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5\r\nx\r\ny\n\r\nPING 'a b'\r\n\r\n*0\r\n*-1\r\n\
        *1\r\n$4\r\nPING\r\n  GET a\n*2\r\n$0\r\n\r\n$3\r\n***\r\n";
    let (whole, error) = all(stream);
    assert_eq!(error, None);
    assert_eq!(
        strings(&whole),
        [
            vec!["SET", "a", "x\r\ny\n"],
            vec!["PING", "a b"],
            vec!["PING"],
            vec!["GET", "a"],
            vec!["", "***"]
        ]
    );
    for cut in 0..=stream.len() {
        assert_eq!(
            pieces(&[&stream[..cut], &stream[cut..]]),
            (whole.clone(), None),
            "cut at {cut}"
        );
    }
    let bytes: Vec<&[u8]> = stream.chunks(1).collect();
    assert_eq!(pieces(&bytes), (whole, None));
}

#[test]
fn errors_have_the_texts_of_redis() {
    let long = |head: &str| [head.as_bytes(), &[b'1'; 70_000]].concat();
    let cases: Vec<(Vec<u8>, &str)> = vec![
        (b"*abc\r\n".to_vec(), "invalid multibulk length"),
        (b"*2147483648\r\n".to_vec(), "invalid multibulk length"),
        (b"*99999999999999999999\r\n".to_vec(), "invalid multibulk length"),
        (b"*+1\r\n".to_vec(), "invalid multibulk length"),
        (b"* 1\r\n".to_vec(), "invalid multibulk length"),
        (b"*01\r\n".to_vec(), "invalid multibulk length"),
        (b"*-0\r\n".to_vec(), "invalid multibulk length"),
        (b"*\r\n".to_vec(), "invalid multibulk length"),
        (b"*1\n$4\nPING\r\n".to_vec(), "invalid multibulk length"),
        (b"*1\r\nfoo\r\n".to_vec(), "expected '$', got 'f'"),
        (b"*1\r\n\r\n".to_vec(), "expected '$', got ' '"),
        (b"*1\r\n\x01\x02\r\n".to_vec(), "expected '$', got '\u{1}'"),
        (b"*1\r\n$abc\r\n".to_vec(), "invalid bulk length"),
        (b"*1\r\n$-1\r\n".to_vec(), "invalid bulk length"),
        (b"*1\r\n$04\r\n".to_vec(), "invalid bulk length"),
        (b"*1\r\n$536870913\r\n".to_vec(), "invalid bulk length"),
        (b"*1\r\n$9223372036854775808\r\n".to_vec(), "invalid bulk length"),
        (long("*"), "too big mbulk count string"),
        (long("*1\r\n$"), "too big bulk count string"),
        (long("*1\r\n"), "too big bulk count string"),
        (b"PING 'a\r\n".to_vec(), "unbalanced quotes in request"),
        (b"\"a\"b\r\n".to_vec(), "unbalanced quotes in request"),
    ];
    for (input, text) in cases {
        let shown = String::from_utf8_lossy(&input[..input.len().min(30)]).into_owned();
        let want = format!("ERR Protocol error: {text}");
        let (requests, error) = all(&input);
        assert_eq!(
            (requests.len(), error.map(|error| error.to_string())),
            (0, Some(want.clone())),
            "{shown}"
        );
        assert_eq!(
            error.map(|error| error.to_line()),
            Some(want.into_bytes()),
            "{shown}"
        );
        let bytes: Vec<&[u8]> = input.chunks(1).collect();
        assert_eq!(pieces(&bytes).1, error, "{shown} byte by byte");
    }
}

#[test]
fn a_request_that_is_too_large_is_skipped_and_the_next_one_served() {
    let bulks = |count: usize, bytes: usize| {
        let bulk = [format!("${bytes}\r\n").as_bytes(), &vec![b'\n'; bytes], b"\r\n"].concat();
        [format!("*{count}\r\n").into_bytes(), bulk.repeat(count)].concat()
    };
    let cases = [
        (
            bulks(2, (1 << 20) + 1),
            "ERR an argument of 1048577 bytes is longer than the 1048576 that are allowed (frame_bytes_max); \
             nothing was run",
        ),
        (
            bulks(4, 1_000_000),
            "ERR the command is longer than the 2097152 bytes that are allowed (frame_bytes_max); nothing was run",
        ),
        (
            bulks(1_048_577, 0),
            "ERR a command of 1048577 arguments has more than the 1048576 that are allowed; nothing was run",
        ),
        (
            [&[b'x'; 70_000][..], b"\r\n"].concat(),
            "ERR Protocol error: too big inline request",
        ),
    ];
    for (request, why) in cases {
        let stream = [b"PING\r\n", &request[..], b"ECHO a\r\n", &request, b"ECHO b\r\n"].concat();
        let want = [
            vec!["PING"],
            vec![why],
            vec!["ECHO", "a"],
            vec![why],
            vec!["ECHO", "b"],
        ];
        let (requests, error) = all(&stream);
        assert_eq!(
            (strings(&requests), error),
            (
                want.map(|words| words.iter().map(ToString::to_string).collect::<Vec<_>>())
                    .to_vec(),
                None
            )
        );
        for piece in [1, 7, 65_536] {
            let pieces_of: Vec<&[u8]> = stream.chunks(piece).collect();
            assert_eq!(
                pieces(&pieces_of),
                (requests.clone(), None),
                "{why}, {piece} at a time"
            );
        }
    }
}

#[test]
fn a_skipped_request_takes_no_memory_and_may_not_go_on_for_ever() {
    let mut parser = Parser::default();
    let mut input = BytesMut::from(&b"*1000\r\n$2000000\r\n"[..]);
    let argument = [&[b'x'; 2_000_002][..], b"$2000000\r\n"].concat();
    for _ in 0..1000 {
        for piece in argument.chunks(65_536) {
            match parser.next(&mut input, &LIMITS) {
                Ok(None) => {}
                other => return assert_eq!(other.unwrap_err(), ProtocolError::FrameLength),
            }
            assert!(parser.is_inside() && input.len() < 20 && input.capacity() < 300_000);
            input.extend_from_slice(piece);
        }
    }
    panic!("two gigabytes were read on");
}

#[test]
fn announced_lengths_reserve_nothing() {
    let mut parser = Parser::default();
    let limits = Limits {
        bulk_bytes_max: 512 << 20,
        frame_bytes_max: 1 << 30,
    };
    let mut input = BytesMut::from(&b"*1048576\r\n$536870912\r\nx"[..]);
    assert!(matches!(parser.next(&mut input, &limits), Ok(None)));
    assert!(parser.ranges.capacity() < 16 && input.capacity() < 1024);
}

#[test]
fn a_large_value_in_small_pieces_is_read_once() {
    // Quadratic work would be 2^40 steps here.
    let value = vec![b'\r'; 1 << 20];
    let mut stream = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${}\r\n", value.len()).into_bytes();
    stream.extend_from_slice(&value);
    stream.extend_from_slice(b"\r\n");
    let bytes: Vec<&[u8]> = stream.chunks(1).collect();
    let (requests, error) = pieces(&bytes);
    assert_eq!((requests.len(), error), (1, None));
    assert_eq!(requests[0][2], value);
}

#[test]
fn arguments_share_the_input() {
    let mut input = BytesMut::from(&b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n"[..]);
    let place = input.as_ptr() as usize;
    let args = Parser::default().next(&mut input, &LIMITS).unwrap().unwrap();
    assert_eq!(args.bytes(1).as_ptr() as usize, place + 17);
}

#[test]
fn random_bytes_never_panic() {
    let mut seed = 0x9e37_79b9_7f4a_7c15u64;
    let mut random = move || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };
    // Bytes that mean something, so that the noise gets past the first header.
    let alphabet = b"**$$\r\r\n\n0123456789-'\"\\x aPING\x00\xff";
    for _ in 0..20_000 {
        let length = random() % 60;
        let stream: Vec<u8> = (0..length)
            .map(|_| alphabet[(random() % alphabet.len() as u64) as usize])
            .collect();
        let whole = all(&stream);
        let bytes: Vec<&[u8]> = stream.chunks(1).collect();
        assert_eq!(pieces(&bytes), whole, "{stream:?}");
    }
}

#[test]
fn numbers_are_read_as_redis_reads_them() {
    let good = [
        ("0", 0),
        ("-1", -1),
        ("10", 10),
        ("9223372036854775807", i64::MAX),
        ("-9223372036854775808", i64::MIN),
    ];
    for (text, number) in good {
        assert_eq!(parse_i64(text.as_bytes()), Some(number));
    }
    for text in [
        "",
        "-",
        "+1",
        "01",
        "-0",
        " 1",
        "1 ",
        "1.0",
        "0x1",
        "9223372036854775808",
        "-9223372036854775809",
    ] {
        assert_eq!(parse_i64(text.as_bytes()), None, "{text}");
    }
}
