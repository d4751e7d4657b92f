//! The endpoints of the node's object storage: its status, the download, and missing objects.

use super::{AdminHandler, check_sees_all, not_ready, reject};
use m3_bucket::BucketError;
use m3_coordinator::message::bucket::BucketCommand;
use m3_http::api::{ApiError, BucketCall, Reply};
use m3_metric::Caller;

impl AdminHandler {
    pub(super) async fn bucket(
        &self,
        call: BucketCall,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        check_sees_all(caller)?;
        let command = match call {
            BucketCall::Status => {
                let status = self.core.coordinator.bucket_status().await.map_err(reject)?;
                let json = serde_json::to_string(&status).expect("it has only texts and numbers");
                return Ok(Reply::Data(json));
            }
            BucketCall::Download => BucketCommand::Download,
            BucketCall::CancelDownload => BucketCommand::CancelDownload,
            BucketCall::Forget { key, is_forced } => {
                let expected = "expected STORE/objects/ID, as /api/v1/status/bucket lists it";
                let object =
                    key.parse().map_err(|_| ApiError::bad_parameter("object", expected))?;
                BucketCommand::Forget { object, is_forced }
            }
        };

        match self.core.coordinator.command_bucket(command).await {
            Ok(()) => Ok(Reply::Done),
            Err(
                why @ (BucketError::NoBucket
                | BucketError::NotMissing(_)
                | BucketError::NoneFound(_)
                | BucketError::Intact(_)),
            ) => Err(ApiError::conflict(why.to_string())),
            Err(why) => Err(not_ready(why)),
        }
    }
}
