package manifest

// Automation holds a revision's rules for writing back to Git. It is not replicated.
type Automation struct {
	ImageUpdates []ImageUpdate
	Promotions   []Promotion
	// EnvFiles has, by stack, the repository paths of the env files that may hold its tags. Later ones win.
	EnvFiles map[string][]string
}

// RuleAutomationConflict is the rule of an image update or promotion that bypasses staging, or that no single cluster
// would run. It is a warning for a cluster, which skips or assigns the rule, and an error for validation.
const RuleAutomationConflict = "automation-conflict"

// The values of [ImageUpdate.Mode].
const (
	UpdateNotify      = "notify"
	UpdatePullRequest = "pull-request"
	UpdateCommit      = "commit"
)

// ImageUpdate keeps the image of one Compose service up to date. Without Semver and Pattern, it follows
// the digest of the current tag.
type ImageUpdate struct {
	Stack, Service string
	Image          string // the reference in this revision
	Semver         string // a version range
	Pattern        string // a regular expression for whole tags; its first group is the version
	Digest         bool   // pin the digest
	MinAge         Duration
	Interval       Duration
	Mode           string

	// The remaining fields are set for a service that a rule with `all` covers.

	// Group names the updates that are proposed together.
	Group string
	// Kinds are the permitted kinds of update, and Automerge those that need no review.
	Kinds, Automerge UpdateKinds
	// Schedule is a cron expression for when the group is proposed. Empty means at once.
	Schedule, TimeZone string
}

// UpdateKinds is a set of kinds of image update.
type UpdateKinds uint8

// The kinds of image update, from the smallest to the largest.
const (
	UpdateDigest UpdateKinds = 1 << iota
	UpdatePatch
	UpdateMinor
	UpdateMajor
)

// Promotion pins the digests of a healthy stack in another stack or in a Compose file.
type Promotion struct {
	From, To string // stack names
	File     string // instead of To; relative to the repository
	After    Duration
}
