// Package git follows Git repositories and writes the files of a commit to a directory.
//
//	Spec ──Watcher──> Tip ──Store.Visit──> Checkout ──> renderer
//
// A [Spec] names a repository and a ref, and sets how commits are verified. A [Watcher] polls each repository with one
// ls-remote per interval, and reports a new [Tip]. A [Webhook] or a change in a local repository triggers an early
// poll. [Store.Visit] fetches that commit, verifies its signature, validates its tree and writes a [Checkout]: the
// read-only files of one commit, in a work tree that is updated in place. [Store.Relation] reports whether a new tip is
// a fast-forward, a rewind or a diverged history.
//
// # Untrusted repositories
//
// No hook, filter or other program runs. Every response has a size limit and a deadline, and a pack is verified before
// any of its objects is used. Submodules and LFS objects are fetched only on request ([Checkout.FetchRequested]).
//
// A tree entry that could write outside the checkout, such as ".." or ".git", rejects the whole commit, because Git
// never creates one. An entry that a user may have intended, such as a symbolic link that leaves the tree, is a
// [Problem] of its path, and the rest of the commit is used. A reader may follow the links of a checkout without
// leaving it, but must not recurse through them: two directories can link to each other.
//
// Errors have the type [*Error], with a [Reason], a message and a hint. They never contain a credential.
//
// # What go-git does
//
// go-git's sessions fetch and push over HTTP, through a client that adds the credentials, deadlines and size limits.
// go-git also encodes and decodes the wire protocol over SSH, commits, tags, loose objects and pack indexes, and it
// writes the pack of a push. These parts are implemented here, because those of go-git v5 do not fit:
//
//   - The SSH session. go-git's decodes the output of the server without a hook for a limit on the refs, and keeps one
//     line of stderr. It cannot run git-lfs-authenticate. Only process-wide settings can give its handshake a deadline,
//     stop it from reading the user's ssh_config, and keep multi_ack, which Azure DevOps requires.
//   - A filter in front of go-git's decoder of refs, which has no limit and rejects some advertisements that Git accepts.
//   - Separating the signature from a commit. go-git needs quadratic time for a header with many lines.
//   - The pack indexer and the object store, which stream large objects. go-git holds each object and delta base in
//     memory.
//   - The checks of trees, and of the headers of commits and tags. They reject what two programs could read
//     differently, and distinguish an unsafe commit from a problem of one path.
//   - The reader of local repositories, which stays inside the repository's directory. go-git starts git-upload-pack,
//     which would read the configuration of a repository that another user may own.
//   - Three-way merges and Git LFS, which go-git lacks.
package git
