//! A listing of a folder, page by page.

use super::{Location, Operation, Request, Response, with_slash};
use crate::request::Failure;
use rusty_s3::actions::list_objects_v2::ListObjectsV2;
use std::collections::BTreeSet;

/// The most entries of a listing.
const LISTED_MAX: usize = 10_000_000;
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its name below the listed folder.
    pub name: String,
    pub bytes: u64,
    /// When it was written, by the storage's clock.
    pub written_ns: Option<i64>,
}

pub(crate) struct Listing<'a> {
    location: &'a Location,
    /// Empty, or a path that ends in a slash.
    folder: String,
    /// Whether folders stand for the objects in them.
    is_shallow: bool,
    /// The token of the next page, and those of all pages so far.
    next: Option<String>,
    tokens: BTreeSet<String>,
    is_complete: bool,
    pub(crate) objects: Vec<Listed>,
    pub(crate) folders: Vec<String>,
}

impl<'a> Listing<'a> {
    /// Starts a listing of the objects below `folder`, at any depth.
    pub(crate) fn deep(location: &'a Location, folder: &str) -> Self {
        Self {
            location,
            folder: with_slash(folder),
            is_shallow: false,
            next: None,
            tokens: BTreeSet::new(),
            is_complete: false,
            objects: Vec::new(),
            folders: Vec::new(),
        }
    }

    /// Starts a listing of the objects and folders directly in `folder`.
    pub(crate) fn shallow(location: &'a Location, folder: &str) -> Self {
        Self { is_shallow: true, ..Self::deep(location, folder) }
    }

    /// The request for the next page; `None` after the last.
    pub(crate) fn next_request(&self) -> Option<Request<'static>> {
        let mut request = Request::new(self.location, Operation::List, &self.folder);
        request.query.extend(self.next.clone().map(|token| ("continuation-token", token)));
        request.query.extend(self.is_shallow.then(|| ("delimiter", "/".to_owned())));
        request.query.push(("encoding-type", "url".to_owned()));
        request.query.push(("list-type", "2".to_owned()));
        request.query.push(("prefix", self.location.key(&self.folder)));
        (!self.is_complete).then_some(request)
    }

    /// Adds a page of the listing.
    ///
    /// `parse_response` rejects a page that is marked as truncated but has no continuation token.
    /// If such a page were taken for the last one, garbage collection could overlook the files that
    /// list the objects in use, and delete those objects.
    pub(crate) fn add_page(&mut self, response: &Response) -> Result<(), Failure> {
        let page = ListObjectsV2::parse_response(&in_amazon_namespace(&response.text())).map_err(
            |error| {
                Failure::permanent(&format!(
                    "the response is not an S3 listing ({error}): check AWS_ENDPOINT_URL"
                ))
            },
        )?;

        let prefix = self.location.key(&self.folder);
        self.objects.extend(page.contents.iter().filter_map(|object| {
            Some(Listed {
                name: object.key.strip_prefix(&prefix)?.to_owned(),
                bytes: object.size.unwrap_or_default(),
                written_ns: object
                    .last_modified
                    .and_then(|time| time.as_nanosecond().try_into().ok()),
            })
        }));
        self.folders.extend(page.common_prefixes.iter().filter_map(|folder| {
            Some(folder.prefix.strip_prefix(&prefix)?.strip_suffix('/')?.to_owned())
        }));

        self.next = page.next_continuation_token;
        self.is_complete = self.next.is_none();
        if self.next.clone().is_some_and(|token| !self.tokens.insert(token)) {
            return Err(Failure::permanent(&"the storage repeats a page of the listing"));
        }
        if self.objects.len() + self.folders.len() > LISTED_MAX {
            return Err(Failure::permanent(&format!("the listing has over {LISTED_MAX} objects")));
        }
        Ok(())
    }
}

/// Rewrites a listing's root element to have Amazon's XML namespace, the only one that the parser
/// accepts. Google uses another namespace, and some storages use none.
fn in_amazon_namespace(document: &str) -> String {
    let root = document.split_once("<ListBucketResult");
    match root.and_then(|(_, rest)| rest.split_once('>')) {
        Some((_, content)) => format!("<ListBucketResult xmlns=\"{AMAZON_NAMESPACE}\">{content}"),
        None => document.to_owned(),
    }
}

pub(crate) fn parse_time(text: &str) -> Option<i64> {
    i64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::{Listing, Location, Response};
    use rusty_s3::UrlStyle;

    fn location() -> Location {
        let endpoint = "http://127.0.0.1:1".parse().unwrap();
        Location::new(rusty_s3::Bucket::new(endpoint, UrlStyle::Path, "b", "r").unwrap(), "a b")
    }

    fn page(key: &str, is_truncated: bool, token: &str) -> Response {
        let text = format!(
            "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
             <EncodingType>url</EncodingType><IsTruncated>{is_truncated}</IsTruncated>\
             <NextContinuationToken>{token}</NextContinuationToken>\
             <Contents><Key>a+b/claims/{key}</Key><Size>1</Size></Contents></ListBucketResult>"
        );
        Response { headers: ureq::http::HeaderMap::new(), body: text.into() }
    }

    #[test]
    fn a_listing_follows_its_tokens_and_decodes_keys() {
        let location = location();
        let mut listing = Listing::deep(&location, "claims");

        listing.add_page(&page("one", true, "next")).unwrap();
        assert_eq!(listing.next_request().unwrap().query[0].1, "next");

        listing.add_page(&page("1%2B1", false, "")).unwrap();
        assert!(listing.next_request().is_none());
        assert!(listing.objects.iter().map(|one| one.name.as_str()).eq(["one", "1+1"]));
    }

    #[test]
    fn a_listing_may_have_the_namespace_of_google_or_none() {
        for namespace in [" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
            let text = format!(
                "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult{namespace}>\
                 <IsTruncated>false</IsTruncated><Contents><Key>a b/claims/one</Key>\
                 <Generation>17</Generation><MetaGeneration>1</MetaGeneration><Size>3</Size>\
                 </Contents></ListBucketResult>"
            );
            let response = Response { headers: ureq::http::HeaderMap::new(), body: text.into() };

            let location = location();
            let mut listing = Listing::deep(&location, "claims");
            listing.add_page(&response).unwrap();
            assert!(listing.objects.iter().map(|one| (&*one.name, one.bytes)).eq([("one", 3)]));
        }
    }

    #[test]
    fn a_listing_that_cannot_be_followed_to_its_end_fails() {
        let location = location();
        assert!(Listing::deep(&location, "claims").add_page(&page("one", true, "")).is_err());

        let mut listing = Listing::deep(&location, "claims");
        listing.add_page(&page("one", true, "same")).unwrap();
        assert!(listing.add_page(&page("two", true, "same")).is_err());
    }
}
