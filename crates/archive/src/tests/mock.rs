//! An S3 server on loopback with one bucket, `b`. It knows the requests for archives and backups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub(super) struct Mock {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// Method and target of each request.
    pub(super) requests: Vec<String>,
    /// What happens to the next uploads.
    pub(super) mishaps: VecDeque<Mishap>,
    /// The requests that begin like this are refused with this status and code.
    pub(super) refusal: Option<(&'static str, u16, &'static str)>,
    pub(super) ignores_conditions: bool,
    /// Whether an upload needs a checksum.
    pub(super) has_object_lock: bool,
    /// How many empty pages begin a listing of `a/pieces/` from its start, as delete markers cause, and the time for each.
    pub(super) empty_pages: (u32, Duration),
    /// The parts of the multipart upload that is under way.
    pub(super) parts: BTreeMap<u32, Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mishap {
    /// Nothing is stored or answered.
    Hang,
    /// The object is stored, and nothing is answered.
    LoseAnswer,
    /// Nothing is stored, and this is the status.
    Fail(u16),
}

impl Mock {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let state = shared.clone();
                std::thread::spawn(move || serve(socket, &state));
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Variables with keys. Even a request for the instance's credentials would come to this server.
    pub(super) fn variables(&self) -> Vec<(String, String)> {
        let variables = [
            ("AWS_METADATA_ENDPOINT", &self.url[..]),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        variables.map(|(name, value)| (name.into(), value.into())).into()
    }
}

fn serve(socket: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if socket.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        socket.read_exact(&mut body)?;
        let Some((mut status, mut body)) = state.lock().unwrap().answer(&head, body) else {
            continue;
        };
        let mut range = String::new();
        if let Some((first, last)) = head
            .lines()
            .find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'))
            && status == 200
        {
            range = format!("content-range: bytes {first}-{last}/{}\r\n", body.len());
            (status, body) = (
                206,
                body[first.parse::<usize>().unwrap()..=last.parse().unwrap()].to_vec(),
            );
        }
        let mut answer = format!(
            "HTTP/1.1 {status} X\r\n{range}content-length: {}\r\netag: \"1\"\r\n\
             last-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
            body.len()
        )
        .into_bytes();
        if !head.starts_with("HEAD") {
            answer.extend(body);
        }
        socket.get_mut().write_all(&answer)?;
    }
}

impl State {
    fn answer(&mut self, head: &str, body: Vec<u8>) -> Option<(u16, Vec<u8>)> {
        let error = |status, code| Some((status, format!("<Error><Code>{code}</Code></Error>").into_bytes()));
        let request = head.split_once(" HTTP/").unwrap().0;
        self.requests.push(request.to_owned());
        if let Some((_, status, code)) = self.refusal.filter(|(start, ..)| request.starts_with(start)) {
            return error(status, code);
        }
        let request = request.replace("%2F", "/");
        let (request, query) = request.split_once('?').unwrap_or((&request, ""));
        let query = BTreeMap::from_iter(
            query
                .split('&')
                .map(|pair| pair.split_once('=').unwrap_or((pair, ""))),
        );
        let ok = |xml: &str| Some((200, format!("<Result>{xml}</Result>").into_bytes()));
        if let Some(&prefix) = query.get("prefix") {
            let after = query.get("start-after").copied().unwrap_or_default();
            let page = query
                .get("continuation-token")
                .map_or(0, |page| page.parse::<u32>().unwrap());
            if (prefix, after) == ("a/pieces/", "") && page < self.empty_pages.0 {
                std::thread::sleep(self.empty_pages.1);
                return ok(&format!(
                    "<NextContinuationToken>{}</NextContinuationToken>",
                    page + 1
                ));
            }
            return ok(&self.list(prefix, after));
        }
        match request.split_once(" /b/").unwrap() {
            ("POST", _) if query.contains_key("uploads") => ok("<UploadId>1</UploadId>"),
            ("POST", key) => {
                let parts = std::mem::take(&mut self.parts).into_values();
                self.objects.insert(key.to_owned(), parts.flatten().collect());
                ok("<ETag>1</ETag>")
            }
            ("DELETE", _) if query.contains_key("uploadId") => {
                self.parts.clear();
                Some((204, Vec::new()))
            }
            ("PUT", _) if self.has_object_lock && !head.contains("x-amz-checksum-sha256: ") => {
                error(400, "InvalidRequest")
            }
            ("PUT", key) => {
                let mishap = self.mishaps.pop_front();
                match mishap {
                    Some(Mishap::Hang) => return None,
                    Some(Mishap::Fail(status)) => return error(status, "Trouble"),
                    Some(Mishap::LoseAnswer) | None => {}
                }
                let is_conditional = head.contains("if-none-match: *") && !self.ignores_conditions;
                if is_conditional && self.objects.contains_key(key) {
                    return error(412, "PreconditionFailed");
                }
                match query.get("partNumber") {
                    Some(number) => self.parts.insert(number.parse().unwrap(), body),
                    None => self.objects.insert(key.to_owned(), body),
                };
                mishap.is_none().then_some((200, Vec::new()))
            }
            ("DELETE", key) => {
                self.objects.remove(key);
                Some((204, Vec::new()))
            }
            (_, key) => match self.objects.get(key) {
                Some(object) => Some((200, object.clone())),
                None => error(404, "NoSuchKey"),
            },
        }
    }

    fn list(&self, prefix: &str, after: &str) -> String {
        let names = self
            .objects
            .keys()
            .filter(|key| key.as_str() > after)
            .filter_map(|key| key.strip_prefix(prefix));
        let elements = names.map(|name| match name.split_once('/') {
            Some((folder, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{prefix}{name}</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        });
        String::from_iter(BTreeSet::from_iter(elements))
    }
}
