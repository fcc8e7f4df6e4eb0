package manifest

// Automation holds a revision's rules for writing back to Git. It is not replicated.
type Automation struct {
	ImageUpdates []ImageUpdate
	Promotions   []Promotion
}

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
}

// Promotion pins the digests of a healthy stack in another stack or in a Compose file.
type Promotion struct {
	From, To string // stack names
	File     string // instead of To; relative to the repository
	After    Duration
}
