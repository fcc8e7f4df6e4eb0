// Package compat has the shims that keep an upgrade from changing what is deployed, and lists those of all other
// packages. Each entry stands under the newest release whose data or behavior it serves: 0.1.0 (commit c55b021, log
// format 4), 0.2.0 (commit 240162b6, log format 5), 0.3.0 (commit da8b22c9, log format 6), 0.4.0 (commit 8b5a1ea4, log
// format 7), 0.5.0 (commit 99d183ac, log format 8), 0.6.0 (commit f90c4348, log format 9), 0.7.0 (commit 138e64d3,
// log format 10), 0.8.0 (commit 7b7d4a9d, log format 11), 0.9.0 (commit 52c61bbf, log format 12), 0.10.0 (commit
// 1432995a, log format 13), 0.11.0 (commit cfa9a227, log format 14) or 0.12.0 (commit 89ad225b, log format 15). A stack
// or node keeps such data across later releases until it changes, so a shim is still needed after its release has been
// replaced everywhere.
//
// A shim must never apply to a stack that only later releases deployed. It needs evidence that only the earlier release
// leaves, such as its notice, or it must skip the stacks that [IsAsRendered] has marked.
//
// # Stacks that 0.1.0 deployed
//
//   - [keepOlderKeysDormant]: post_start, pre_stop and pull_policy: build were ignored.
//   - [keepUnfetchedFiles]: LFS pointers were mounted as they were, and directories without their submodules.
//   - [deferLogSinks]: log drivers were ignored. For the same reason, sync/compose only warns about
//     mistakes in their options (shippedLogging).
//   - [deferMarks]: services had no sensitive marks.
//   - [keepFormerMounts]: a directory of placeholders was mounted as content, and a mount of the
//     repository root lost the leading dots of its names (formerDigest). The renderer reports both as
//     [manifest.FormerMount] and computes the release from them; sync/manifest/former.go applies them.
//   - [IgnoresComposeFile] and sync/compose/project.go: COMPOSE_FILE, COMPOSE_PROJECT_NAME and DOCKER_DEFAULT_PLATFORM
//     in .env were ignored.
//   - policy/tightened.go: a built-in rule that has become stricter does not deny a finding that is already deployed.
//   - state.Service.Balanced and the worker's legacyRecords: services had no virtual IP, and keep their DNS answers
//     until `gitopsctl network enable`.
//
// # Stacks that 0.2.0 deployed
//
//   - [deferLateKeys]: blkio_config, enable_ipv6, interface_name, SELinux relabeling and the restart policy of a joined
//     service were ignored.
//   - [keepDefaultPorts]: a route without a port went to port 80, not to the image's port.
//   - Former variables ([manifest.FormerMount.Env]): unencrypted SOPS booleans were capitalized. Interpolation still
//     uses that spelling.
//   - [WithDeferralNotices] keeps the notices by which the shims of both releases recognize such stacks.
//   - Home records and slot pins in reconcile/data: a volume could get copies on several nodes, and a hold
//     stopped a slot without recording its node.
//
// # Stacks that 0.3.0 deployed
//
//   - [WithoutWrites] and [RestoreWrites]: repository mounts were read-only, and a restart discarded the container's files.
//
// # Stacks that 0.4.0 deployed
//
//   - [deferLifetimes], [HasUnknownClaims], formerVIP in reconcile/network/address and deployedBinding in
//     sync/kubernetes: Services, claims and pods had no lifetimes of their own.
//   - [PredatesReading]: a route or port of a private ingress class, gateway or load balancer keeps serving everyone.
//   - cluster/worker/stoporder.go: a pod is recognized by its DNS domain, because its service has no kind.
//   - sync/internal/settings: warnAboutWatchtowerRule reports the rule that init wrote in place of Watchtower.
//
// # Stacks that 0.5.0 deployed
//
//   - findSetClaim in sync/kubernetes: the claim of a StatefulSet's pod, mounted by name, was an external volume.
//
// # Stacks that 0.7.0 deployed
//
//   - [deferOverlays]: driver: overlay was discarded.
//
// # Stacks that 0.8.0 deployed
//
//   - [WithoutRestarts]: the health check of an image restarted a task, and restartUnhealthy: true was not stored.
//
// # Stacks that 0.9.0 deployed
//
//   - cancelOlderRefresh in reconcile: a refresh overwrote the digests of the running specs, and may still wait for a
//     job or a snapshot. It is canceled with an event.
//
// # Stacks that 0.11.0 deployed
//
//   - [WithoutCrashFiles]: a crash discarded the container files of a service with a restart_policy.
//   - [InputsReading]: the inputs that a stack lacked were not recorded, and hold nothing in its first rendering.
//
// # Stacks that 0.12.0 deployed
//
//   - [DeployedCiphertext]: the SOPS files of a mounted directory were not decrypted.
//
// # Stacks that any earlier release deployed
//
//   - [KeepDeployed]: a correction of a renderer waits for the next commit. It needs no shim of its own.
//
// # State, files and processes that 0.1.0 left
//
//   - reconcile: stalledByOutage reads an outage that was stored as a Stalled outcome, and rollbackReason a cause that
//     only the outcome has.
//   - cluster/api and cluster/control/sealedvalues: a secret without SetAt gets the time of its entry.
//   - cluster/worker: readStopPlan uses Compose's defaults for a task without a stop plan.
//   - cluster/network: filterBridge also runs on existing bridges.
//   - cmd/internal/sources: Tidy removes the old checkouts.
//
// # State, files and processes that 0.2.0 left
//
//   - cluster/network: ForwardingRouter is the default on an upgraded node, and its accept rules leave DOCKER-USER.
//   - cluster/keeper/names: the DNS server also listens on port 53 until the firewall has the redirect.
//   - cluster/network/ingress: a proxy that reports a lower level is not asked for the services that requests await.
//   - cluster/worker: replaceHostNames leaves a hosts file without the managed section alone.
//   - reconcile/volumes: a backup history may lack the list of saved volumes.
//   - cluster/observe/notify: an open "blocked" problem has no recovery text (trackProblem).
//   - cmd/internal/adopt: a journal may lack its stacks.
//   - cmd/internal/supervisor: a keeper or proxy that runs another binary is replaced, except for the log keeper.
//
// # State and files that 0.4.0 left
//
//   - reconcile: deployment.HasRevertEntry recognizes a history that lacks the entry of a reverted deployment, and the index counts the
//     addresses that finished runs kept.
//   - cluster/api: progress reads the rollback of a value that has no outcome.
//   - cluster/disk/writablemount: a copy may lack its OwnerService and MountPoints.
//   - cluster/disk/volumeid: an identity or marker may lack its generation.
//
// # Reasons that earlier releases stored
//
//   - Up to 0.3.0, messages had no cause codes. Package sentence has those texts and parses them.
//   - Up to 0.4.0, reasons did not declare their next step, which package sentence finds in their text.
//
// # Nodes of an earlier release
//
// Agents of 0.12.0 run beside this build during an upgrade. [UnsupportedKey] blocks a stack that they could not read,
// and [state.Command.Adapt] leaves out the other fields that have a later `since` tag.
//
// While the log is older than [state.OldestPeerFormat], the leader makes no decisions, so those need no gates. Only the
// code that still runs then checks for an older format:
//
//   - The worker: volumes.DataGates, volumes.RecordWorkCopy and imagecheck.IsWorker, which status asks too.
//   - Liveness and leases: nodes.Observe and lease.Watch.Lapses.
//   - Status: sites.Groups.AwaitsAnswer and hasFailedByItself in package answers.
package compat
