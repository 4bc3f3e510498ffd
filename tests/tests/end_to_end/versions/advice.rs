//! Advice for keys without a history.

use super::Shop;

/// Catches: the advice to set `engine.keep_versions`, which has nothing to do with the versions of a bucket.
#[test]
fn history_of_a_deleted_folder_leads_to_its_keys() {
    let shop = Shop::without_versions();
    for line in ["bucket set shop --keep-versions 30d", "put shop/img/a 1", "delete shop/img/a"] {
        shop.json(line);
    }
    for folder in ["shop/img", "shop/img/"] {
        shop.run(&format!("history {folder}")).fails_with_code(4, &["`kvadmin ls 'shop/img/' --deleted`"]);
    }
    shop.shows("ls shop/img/ --deleted", &["shop/img/a"]);
    shop.run("history shop/im").fails_with_code(4, &["its bucket keeps versions"]);
    shop.run("history plain/a").fails_with_code(4, &["no past revision"]);
}
