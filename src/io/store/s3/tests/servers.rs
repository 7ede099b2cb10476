//! The ways in which S3 servers differ, and the optional headers of uploads.

use super::*;

#[test]
fn documents_parse_in_any_namespace_but_not_when_truncated() {
    let (mock, store) = start();
    for attributes in [
        " xmlns='http://doc.s3.amazonaws.com/2006-03-01'",
        "\n xmlns:a=\"b\" xmlns=\"http://s3.amazonaws.com/doc/2006-03-01\"",
        "",
    ] {
        let body = format!(
            "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult{attributes}><Name>bucket\
             </Name><IsTruncated>false</IsTruncated><Contents><Key>p/t/z</Key><Generation>1\
             </Generation></Contents></ListBucketResult>"
        );
        mock.reply(
            1,
            &response(200, "", &body[..body.find("<Contents>").unwrap()]),
        );
        mock.reply(1, &response(200, "", body));
        assert_eq!(store.list_all("t/", None), ["t/z"]);
        mock.reply(
            1,
            &response(200, "", format!("<DeleteResult{attributes}/>")),
        );
        store.delete(&["t/z"]).unwrap();
        assert_eq!(mock.take_request_count(), 3);
    }
}

#[test]
fn objects_are_deleted_singly_without_batch_deletion() {
    for rejection in [
        error(400, "NotImplemented", ""),
        error(400, "InvalidArgument", "Invalid argument."),
        response(405, "", ""),
    ] {
        let (mock, store) = start();
        mock.reply(1, &error(403, "AccessDenied", ""));
        assert_fails(store.delete(&["t/a"]), Rejected, "s3:DeleteObject");
        mock.reply(1, &rejection);
        store.delete(&["t/missing", "t/a"]).unwrap();
        assert!(mock.state().objects.is_empty());
        mock.reply(1, &error(404, "NoSuchBucket", ""));
        assert_fails(store.delete(&["t/a"]), Rejected, "create the bucket");
        let methods = Vec::from_iter(mock.state().requests.drain(..).map(|it| it.method));
        assert_eq!(methods, ["POST", "POST", "DELETE", "DELETE", "DELETE"]);
    }
}

#[test]
fn rejected_checksum_names_the_setting_that_omits_it() {
    let (mock, store) = start();
    let message = "Unsupported header 'x-amz-checksum-crc32c' received for this API call.";
    mock.reply(1, &error(400, "InvalidArgument", message));
    assert_fails(store.put("t/b", &[]), Rejected, "checksum.enable=false");
    let mut settings = settings_for(&mock);
    settings.sends_checksum = false;
    mock.reply(1, &response(200, "", ""));
    let store = Caller::new(open_in(&settings, environment(&KEYS)));
    store.put("t/b", &[]).unwrap();
    let headers = &mock.state().requests[1].headers;
    assert!(!headers.contains_key("x-amz-checksum-crc32c"));
}

#[test]
fn all_uploads_are_encrypted_and_only_records_get_the_storage_class() {
    let mock = Mock::start(None);
    let settings = StoreSettings {
        encryption: Some("aws:kms".to_owned()),
        kms_key_id: Some("alias/k".to_owned()),
        storage_class: Some("STANDARD_IA".to_owned()),
        ..settings_for(&mock)
    };
    let store = Caller::new(open_in(&settings, environment(&KEYS)));
    assert_fails(store.put("t/0.log", &[]), Rejected, "did not confirm");
    let name = "x-amz-server-side-encryption";
    for (key, class) in [("t/0.log", Some("STANDARD_IA")), ("t/index", None)] {
        mock.reply(1, &response(200, &format!("{name}: aws:kms\r\n"), ""));
        store.put(key, &[b"1"]).unwrap();
        let headers = mock.state().requests.pop().unwrap().headers;
        assert_eq!(headers[name], "aws:kms");
        assert_eq!(headers[&format!("{name}-aws-kms-key-id")], "alias/k");
        assert_eq!(
            headers.get("x-amz-storage-class").map(String::as_str),
            class
        );
    }
}
