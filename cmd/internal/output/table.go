package output

import (
	"fmt"
	"io"
	"strings"
	"unicode"

	"golang.org/x/text/width"

	"github.com/gitopsd/gitopsd/cluster/api/report"
)

// Cell is one field of a table.
type Cell struct {
	Text  string
	Style report.Style
}

// Table writes rows of equal length as columns that are two spaces apart.
func Table(w io.Writer, rows [][]Cell, color bool) {
	widths := map[int]int{}
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], displayWidth(report.CleanLine(cell.Text)))
		}
	}
	for _, row := range rows {
		var b strings.Builder
		for i, cell := range row {
			text := report.CleanLine(cell.Text)
			b.WriteString(cell.Style.Paint(text, color))
			b.WriteString(strings.Repeat(" ", widths[i]-displayWidth(text)+2))
		}
		fmt.Fprintln(w, strings.TrimRight(b.String(), " "))
	}
}

// displayWidth returns the number of terminal columns that text occupies.
func displayWidth(text string) (columns int) {
	for _, r := range text {
		columns += runeWidth(r)
	}
	return columns
}

func runeWidth(r rune) int {
	if unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf) {
		return 0
	}
	if kind := width.LookupRune(r).Kind(); kind == width.EastAsianWide || kind == width.EastAsianFullwidth {
		return 2
	}
	return 1
}
