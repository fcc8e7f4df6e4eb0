package api

import "time"

// The endpoints of vulnerability scans and runtime rules.
var (
	ListImageScans = newEndpoint[StackQuery, []ImageScan]("GET /v1/images/scans", RoleViewer, stackScope,
		"List the vulnerability scans of the running images")
	ListLearnedPrograms = newEndpoint[StackQuery, []LearnedPrograms]("GET /v1/policy/learned", RoleViewer, stackScope,
		"List the programs of the services whose runtime rule is learning")
)

// EventSecurity is the kind of the events about vulnerabilities and programs.
const EventSecurity = "security"

// The outcomes of an [ImageScan].
const (
	ScanPending    = "pending"
	ScanPassed     = "passed" // nothing at or above the reported severity, apart from exemptions
	ScanVulnerable = "vulnerable"
	ScanFailed     = "could not scan"
)

// ImageScan is the latest scan of an image that a service runs.
type ImageScan struct {
	Stack    string    `json:"stack"`
	Service  string    `json:"service"`
	Image    string    `json:"image"`
	Digest   string    `json:"digest"`
	Platform string    `json:"platform"`
	Outcome  string    `json:"outcome"`
	Error    string    `json:"error,omitempty"`
	Scanned  time.Time `json:"scanned,omitzero"` // of the last scan that succeeded, which Findings are from
	// Findings are the most severe first. Omitted counts those beyond the limit.
	Findings []Vulnerability `json:"findings,omitempty"`
	Omitted  int             `json:"omitted,omitempty"`
}

// Vulnerability is one advisory that applies to an image.
type Vulnerability struct {
	ID       string `json:"id"`
	Severity string `json:"severity"`
	Package  string `json:"package"` // the first affected one, with its version
	FixedIn  string `json:"fixedIn,omitempty"`
	Exempt   bool   `json:"exempt,omitempty"`
}

// LearnedPrograms is the proposed list of a service: what its rule lists, and what it ran besides.
type LearnedPrograms struct {
	Service  string   `json:"service"` // STACK/SERVICE
	Programs []string `json:"programs"`
	// Incomplete says why programs may be missing.
	Incomplete string `json:"incomplete,omitempty"`
}
