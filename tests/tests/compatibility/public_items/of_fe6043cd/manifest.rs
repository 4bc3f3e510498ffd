//! Uses of the public items that `kv-manifest` had in commit fe6043cd, but not yet in 7dcde7b8.

fn edit_transfer_variant(mark: Option<kv_manifest::TransferMark>) { let _ = kv_manifest::Edit::Transfer(mark); }
fn manifest_state_fields(this: kv_manifest::ManifestState) { let _: Option<kv_manifest::TransferMark> = this.transfer; }
fn table_meta_staged_level() { let _: u8 = kv_manifest::TableMeta::STAGED_LEVEL; }
fn table_meta_is_staged(this: &kv_manifest::TableMeta) { let _: bool = kv_manifest::TableMeta::is_staged(this); }
fn transfer_mark(index: u64, distrusts: bool) { let _ = kv_manifest::TransferMark { index, distrusts }; }
has_traits!(kv_manifest::TransferMark: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
