//! The messages of the service Auth.

use super::ResponseHeader;

enums! {
    PermissionType { 0 Read "READ", 1 Write "WRITE", 2 Readwrite "READWRITE" }
}

messages! {
    UserAddOptions { 1 no_password: bool }
    Permission { 1 perm_type as "permType": (PermissionType), 2 key: Bytes, 3 range_end: Bytes }
    AuthEnableRequest {}
    AuthDisableRequest {}
    AuthStatusRequest {}
    AuthenticateRequest { 1 name: String, 2 password: String }
    AuthUserAddRequest {
        1 name: String,
        2 password: String,
        3 options: UserAddOptions,
        4 hashed_password as "hashedPassword": String,
    }
    AuthUserGetRequest { 1 name: String }
    AuthUserDeleteRequest { 1 name: String }
    AuthUserChangePasswordRequest { 1 name: String, 2 password: String, 3 hashed_password as "hashedPassword": String }
    AuthUserGrantRoleRequest { 1 user: String, 2 role: String }
    AuthUserRevokeRoleRequest { 1 name: String, 2 role: String }
    AuthRoleAddRequest { 1 name: String }
    AuthRoleGetRequest { 1 role: String }
    AuthUserListRequest {}
    AuthRoleListRequest {}
    AuthRoleDeleteRequest { 1 role: String }
    AuthRoleGrantPermissionRequest { 1 name: String, 2 perm: Permission }
    AuthRoleRevokePermissionRequest { 1 role: String, 2 key: Bytes, 3 range_end: Bytes }
    AuthEnableResponse { 1 header: ResponseHeader }
    AuthDisableResponse { 1 header: ResponseHeader }
    AuthStatusResponse { 1 header: ResponseHeader, 2 enabled: bool, 3 auth_revision as "authRevision": u64 }
    AuthenticateResponse { 1 header: ResponseHeader, 2 token: String }
    AuthUserAddResponse { 1 header: ResponseHeader }
    AuthUserGetResponse { 1 header: ResponseHeader, 2 roles: [String] }
    AuthUserDeleteResponse { 1 header: ResponseHeader }
    AuthUserChangePasswordResponse { 1 header: ResponseHeader }
    AuthUserGrantRoleResponse { 1 header: ResponseHeader }
    AuthUserRevokeRoleResponse { 1 header: ResponseHeader }
    AuthRoleAddResponse { 1 header: ResponseHeader }
    AuthRoleGetResponse { 1 header: ResponseHeader, 2 perm: [Permission] }
    AuthRoleListResponse { 1 header: ResponseHeader, 2 roles: [String] }
    AuthUserListResponse { 1 header: ResponseHeader, 2 users: [String] }
    AuthRoleDeleteResponse { 1 header: ResponseHeader }
    AuthRoleGrantPermissionResponse { 1 header: ResponseHeader }
    AuthRoleRevokePermissionResponse { 1 header: ResponseHeader }
}
