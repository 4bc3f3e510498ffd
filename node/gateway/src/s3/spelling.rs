//! Spells the names of headers as AWS does. Some clients compare them by case: htslib looks for `ETag:`, and boto3 keeps the case
//! of metadata, so neither lower case nor title case suits all.

use axum::body::Body;
use axum::http::{Extensions, Request};
use axum::response::Response;
use futures::FutureExt as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

/// A request with each header that is not in lower case.
const SAMPLE: &[u8] = b"POST / HTTP/1.1\r\nContent-Length: 0\r\nETag: x\r\nContent-Type: x\r\nLast-Modified: x\r\nDate: x\r\n\
    Content-Range: x\r\nAccept-Ranges: x\r\nLocation: x\r\nCache-Control: x\r\nContent-Encoding: x\r\n\
    Content-Disposition: x\r\nContent-Language: x\r\nExpires: x\r\nConnection: x\r\nTransfer-Encoding: chunked\r\n\r\n";

/// hyper's record of a spelling. Its type is private: hyper only makes one for a request, so that a proxy can pass it on.
pub(super) struct HeaderSpelling(Extensions);

impl HeaderSpelling {
    pub(super) fn new() -> Self {
        let record = Mutex::new(Extensions::new());
        let service = service_fn(|request: Request<_>| {
            *record.lock() = request.into_parts().0.extensions;
            std::future::pending::<Result<Response<Body>, std::io::Error>>()
        });
        let io = TokioIo::new(tokio::io::join(SAMPLE, tokio::io::sink()));
        // The request is in memory, so one poll parses it.
        _ = http1::Builder::new().preserve_header_case(true).serve_connection(io, service).now_or_never();
        Self(record.into_inner())
    }

    pub(super) fn apply(&self, response: &mut Response) {
        *response.extensions_mut() = self.0.clone();
    }
}
