// Package api implements the daemon's HTTP API and its client. The API is JSON over HTTP/1.1, on a
// Unix socket that only root may open and on the cluster port. docs/reference/openapi.json
// describes every route.
//
// [Server] serves reads through a [Reader], passes each write to its [Backend] as an [Operation],
// queries [Live] about running containers and [Planner] about revisions. [Client] is the other
// side. An operation carries an ID that the caller chooses, so it can be retried safely. Streams
// use server-sent events or JSON lines, and exec upgrades the connection to carry a [Frame] stream.
//
// # Authorization
//
// Every request has a [Caller]. Root on the socket is an admin, a node is identified by its
// certificate ([Remote]), and anyone else sends an [AccessToken]. Tokens are checked on every
// request, and revocation or expiry also ends open streams. Each route and operation names the
// lowest [Role] that may use it, and whether callers that are limited to some stacks may. Such
// callers cannot tell whether other stacks exist. A node forwards a request at most once.
//
// # Extending the API
//
// Every write is an [Action]. Its one declaration has the kind, the lowest role, the scope, the
// validation and each [Trait]. Declare a new one beside its payload type, and handle it in a feature
// with feature.On; do not add fields to [Operation]. A read is an [Endpoint], which a feature serves
// through [Config.Routes]. Then run the tests with -update to regenerate the references.
//
// # Responses
//
// The headers Gitopsd-Index and Gitopsd-Age say how current a response is (see [Fresh]). With
// consistent=1, the leader confirms it first. A failure is an [Error] whose [Kind] is the HTTP
// status. Secret values are masked on the server; only token.create returns one, once.
package api
