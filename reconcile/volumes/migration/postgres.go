package migration

import (
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes a new major version of PostgreSQL, for a note.

// postgresImage matches the last element of a name with its tag, such as postgres:16.4 or pgvector:pg16.
var postgresImage = regexp.MustCompile(`^(?:postgres|postgresql|postgis):(\d\d)\b|^(?:pgvect|timescaledb)[\w.-]*:(?:.*-)?pg(\d\d)\b`)

// postgresMajor returns 0 for another image.
func postgresMajor(spec *manifest.Service) int {
	if len(spec.Containers) == 0 || spec.Job() {
		return 0
	}
	name, _, _ := strings.Cut(spec.Main().Image, "@")
	match := postgresImage.FindStringSubmatch(path.Base(name))
	if match == nil {
		return 0
	}
	major, _ := strconv.Atoi(match[1] + match[2]) // one of them has two digits
	return major
}

// ExplainMajorUpgrade says that the next version of a service cannot read the files of the old one, or returns "".
func ExplainMajorUpgrade(old, next *manifest.Service) string {
	from, to := postgresMajor(old), postgresMajor(next)
	if from == 0 || to <= from {
		return ""
	}
	return fmt.Sprintf(`PostgreSQL %d cannot start on the files of version %d; follow "Upgrading PostgreSQL" in the guide `+
		"on volume backups", to, from)
}
