//! The option `rename_all`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::schema::{Catalogue, argument_fields};
use traitwire::{Parameters, RpcResult, RpcStream};

use super::{client, dispatch};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct UserId(u64);

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Change {
    revision: u64,
}

#[traitwire::service(rename_all = "camelCase", grpc = "pages.v1")]
trait Pages: Send + Sync {
    /// Lists [`crate::Page`]s.
    #[rpc(tool)]
    async fn list_all(
        &self,
        /// The size of a [`crate::Page`].
        #[rpc(default = 10)]
        page_size: u32,
        #[rpc(name = "sort_by")] sort_key: Option<String>,
        r#type: Option<String>,
    ) -> RpcResult<u32>;

    async fn owner(&self, user_id: UserId) -> RpcResult<u64>;

    #[rpc(read_only, resume(after_revision = revision))]
    async fn watch(&self, after_revision: Option<u64>) -> RpcResult<RpcStream<Change>>;
}

#[tokio::test]
async fn parameters_are_renamed_unless_they_have_a_name() {
    let server = PagesServer::new(PagesMock::new().on_list_all(|size, _, _| Ok(size)));
    assert_eq!(dispatch(&server, "list_all", r#"{"pageSize":5}"#).await, "5");
    assert_eq!(dispatch(&server, "list_all", r#"{"page_size":5}"#).await, "10");
    assert_eq!(PagesStub::new(client(server)).list_all(7, None, None).await, Ok(7));
    // A call by position uses these names.
    assert_eq!(argument_fields(PagesStub::LIST_ALL).unwrap(), ["pageSize", "sort_by", "type"]);
    assert_eq!(PagesStub::WATCH.stream.unwrap().resume.unwrap().argument, "afterRevision");
}

#[tokio::test]
async fn the_only_parameter_stays_the_whole_message() {
    assert_eq!(PagesStub::OWNER.parameters, Parameters::Message);
    let server = PagesServer::new(PagesMock::new().on_owner(|id| Ok(id.0)));
    assert_eq!(dispatch(&server, "owner", "7").await, "7");
    assert_eq!(dispatch(&server, "owner", r#"{"userId":7}"#).await, "7");
}

#[test]
fn other_languages_get_the_names_in_their_own_style() {
    let catalogue = Catalogue::new(&[&PAGES_SERVICE]).unwrap();
    let (_, proto) = catalogue.grpc_files().unwrap().into_iter().find(|(name, _)| name.contains("pages")).unwrap();
    for (text, expected) in [
        (catalogue.typescript(), "pageSize?:"),
        (catalogue.python(), "page_size: "),
        (catalogue.python(), "\"pageSize\""),
        (catalogue.tool_list().unwrap().to_string(), "\"pageSize\""),
        (proto, "uint32 page_size = "),
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
        assert!(!text.contains("crate::") && !text.contains("async fn"), "{text}");
    }
}
