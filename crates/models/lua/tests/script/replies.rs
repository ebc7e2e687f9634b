//! Tests of how a script sees the replies of its commands.

use quorate_proto::{Reply, Token};

use crate::Bench;

#[test]
fn a_verbatim_string_has_its_format_only_in_resp3() {
    let verbatim = Reply::of(|reply| reply.token(&Token::Verbatim("txt:a\r\nb".into())));
    for (source, expected) in [
        ("return redis.call('info')", "a\r\nb"),
        (
            "redis.setresp(3) local it = redis.call('info').verbatim_string return it.format .. '=' .. it.string",
            "txt=a\r\nb",
        ),
    ] {
        let reply = Bench::roomy().run_with(source.as_bytes(), &[], &mut |_| Some(verbatim.clone()));
        let tokens = Vec::from_iter(reply.unwrap().tokens());
        assert_eq!(tokens, [Token::Bulk(expected.into())], "{source}");
    }
}
