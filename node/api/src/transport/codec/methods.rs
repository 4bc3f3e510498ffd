//! Hot methods of `Kv` and `Admin`: those with attachments, or with a computed frame size. A number is never used
//! again for another method.

use crate::admin::{AdminRequest, AdminResponse};
use crate::kv::{KvRequest, KvResponse};

crate::hot_methods!(KvRequest, KvResponse, {
    1 => Get(request),
    2 => Write(request),
    3 => WriteOnce(request),
    4 => Verify(write),
    5 => MultiGet(request),
    6 => GetMany(request),
    7 => Scan(request),
    8 => Read(request),
    9 => Piece(key, download, range),
    10 => OpenVersion(request, choice),
    11 => List(request),
    12 => Versions(request),
    13 => Watch(request),
    14 => WatchedKeys(request),
});

crate::hot_methods!(AdminRequest, AdminResponse, {
    1 => ReadBackup(backup, file, offset, length),
});
