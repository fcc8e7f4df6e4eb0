package sentence

import (
	"regexp"
	"strings"
)

const restoreCommand = "`gitopsctl rollback [^`]* --with-data[^`]*`"

// restoreOffer matches each way in which the releases up to 0.10.0 stored that command in a reason.
var restoreOffer = regexp.MustCompile(` \([^()]*` + restoreCommand + `[^()]*\)|` +
	`[;:] (wait, push a fix, or|push a fix, or|if it cannot read the newer data,) [^;]*` + restoreCommand + `[^;]*`)

// WithoutRestoreOffer removes the advice to restore data from a stored message. It may have become harmful since.
func WithoutRestoreOffer(message string) string {
	if !strings.Contains(message, "--with-data") {
		return message
	}
	return restoreOffer.ReplaceAllString(message, "")
}
