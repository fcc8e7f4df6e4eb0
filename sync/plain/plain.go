// Package plain converts between plain text and what a program holds. It and the packages below it know nothing of
// the product, so every package may import them.
package plain

import (
	"fmt"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Text returns the text of a user's file. It follows a byte order mark of UTF-8 or UTF-16, and drops it. Without one,
// the bytes are unchanged.
func Text[T string | []byte](file T) T {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), []byte(file)) // bad UTF-16 becomes U+FFFD
	return T(text)
}

// Size formats a number of bytes in binary units with at most one decimal, such as 23.5GiB.
func Size(n int64) string {
	value, unit := float64(n), ""
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if value >= 1024 {
			value, unit = value/1024, next
		}
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0") + unit
}
