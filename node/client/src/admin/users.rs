//! Calls that manage users, and the access of callers without a token.

use kv_api::{
    admin::{AdminRequest, AdminResponse},
    users::{ListedUser, OwnUser, Principal, SecretKey, StoreAccess, Token, User, UserChange, UserRole},
};

use super::Admin;
use crate::{Error, group::retry::Repeat, manage::UserExtras};

impl Admin {
    /// Adds a user, and returns the new token with which the user connects. The cluster stores only its hash,
    /// so it cannot be read again.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] if there is a user with this name.
    pub async fn add_user(&self, user: &User) -> Result<Token, Error> {
        self.add_with_new_token(user, UserExtras::default()).await
    }

    /// Adds a user who may also use the S3 API: the access key is the name, and the secret key is the returned token. The
    /// cluster stores this token, so data directories and backups reveal it.
    ///
    /// # Errors
    /// See [`Admin::add_user`]; [`Error::Invalid`] for the role admin.
    pub async fn add_s3_user(&self, user: &User) -> Result<Token, Error> {
        self.add_with_new_token(user, UserExtras { s3: true, ..UserExtras::default() }).await
    }

    /// [`Admin::add_user`] for a user with several roles, or with an expiry.
    ///
    /// # Errors
    /// See [`Admin::add_user`].
    pub async fn add_principal(&self, user: &Principal) -> Result<Token, Error> {
        self.add_any_user(user, UserExtras::default()).await
    }

    /// [`Admin::add_s3_user`] for a user with several roles, or with an expiry.
    ///
    /// # Errors
    /// See [`Admin::add_s3_user`].
    pub async fn add_s3_principal(&self, user: &Principal) -> Result<Token, Error> {
        self.add_any_user(user, UserExtras { s3: true, ..UserExtras::default() }).await
    }

    /// Adds a user with further rights or limits, and returns the new token.
    ///
    /// # Errors
    /// See [`Admin::add_s3_user`].
    #[doc(hidden)]
    pub async fn add_with_new_token(&self, user: &User, extras: UserExtras) -> Result<Token, Error> {
        self.add_any_user(&user.into(), extras).await
    }

    async fn add_any_user(&self, user: &Principal, extras: UserExtras) -> Result<Token, Error> {
        let token = Token::new(crate::group::retry::unique_bytes());
        self.add_user_with(user, extras, &token).await.map(|()| token)
    }

    /// Adds a user with a token that the caller has made. The call may safely run twice with the same token.
    ///
    /// # Errors
    /// See [`Admin::add_s3_user`].
    #[doc(hidden)]
    pub async fn add_user_with(
        &self,
        user: &Principal,
        extras: UserExtras,
        token: &Token,
    ) -> Result<(), Error> {
        let UserExtras { s3, bypass_governance, objects_only } = extras;
        let request = || AdminRequest::AddUser {
            user: user.clone(),
            token: token.hash(),
            secret: s3.then(|| SecretKey::new(token)),
            bypass_governance,
            objects_only,
        };
        self.ask_first_group(Repeat::WriteAgain, &request, reply!(AddUser)).await
    }

    /// Changes the rights of a user, also on its open connections. Returns the user; `None`: there is none with this name.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn change_user(&self, name: &str, change: &UserChange) -> Result<Option<OwnUser>, Error> {
        let request = || AdminRequest::ChangeUser { name: name.into(), change: change.clone() };
        self.ask_first_group(Repeat::WriteOnce, &request, reply!(ChangeUser)).await
    }

    /// Replaces the token of a user, and returns the user; `None`: there is none with this name. The caller makes the
    /// token, so that it is not lost with an answer.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn rotate_user(&self, name: &str, token: &Token) -> Result<Option<OwnUser>, Error> {
        let request = || AdminRequest::RotateUser { name: name.into(), token: SecretKey::new(token) };
        self.ask_first_group(Repeat::WriteOnce, &request, reply!(RotateUser)).await
    }

    /// Returns all users, in the order of their names.
    /// A user with several roles has the lowest one here.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn users(&self) -> Result<Vec<User>, Error> {
        Ok(self.principals().await?.iter().map(Principal::summary).collect())
    }

    /// Returns [all users](Admin::users), with their grants and expiries.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn principals(&self) -> Result<Vec<Principal>, Error> {
        Ok(self.listed_users().await?.into_iter().map(|listed| listed.user).collect())
    }

    /// Returns [all users](Admin::users), each with the differences from the rights of its role.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn listed_users(&self) -> Result<Vec<ListedUser>, Error> {
        self.call(&|| AdminRequest::Users {}, reply!(Users)).await
    }

    /// Removes a user, whose open connections then lose their rights. Returns false if there is no such user.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn remove_user(&self, name: &str) -> Result<bool, Error> {
        let request = || AdminRequest::RemoveUser { name: name.to_owned() };
        self.ask_first_group(Repeat::WriteOnce, &request, reply!(RemoveUser)).await
    }

    /// Returns the role of callers without a token, and whether the store is on hold.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn access(&self) -> Result<StoreAccess, Error> {
        self.call(&|| AdminRequest::Access {}, reply!(Access)).await
    }

    /// Gives callers without a token this role for all keys. `None` closes the store.
    ///
    /// # Errors
    /// See [`Error`]. [`UserRole::Admin`] is refused while users exist.
    pub async fn set_anonymous(&self, role: Option<UserRole>) -> Result<(), Error> {
        // A second attempt could lack the right that the first one has taken, and be reported as refused.
        self.ask_first_group(Repeat::WriteOnce, &|| AdminRequest::SetAnonymous { role }, reply!(SetAnonymous))
            .await
    }

    /// Ends the hold after a repair. Check the users and the settings of buckets first: they may be outdated.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn confirm_access(&self) -> Result<(), Error> {
        self.ask_first_group(Repeat::WriteAgain, &|| AdminRequest::ConfirmAccess {}, reply!(ConfirmAccess))
            .await
    }
}
