package output

import (
	"fmt"
	"io"
	"strings"
	"sync"
)

// Live keeps a block of progress lines at the bottom of a terminal. Whole lines that are written
// to it scroll above the block. It is safe for concurrent use.
type Live struct {
	out  io.Writer
	size func() (columns, rows int)

	mu    sync.Mutex
	block string
}

// NewLive returns an empty block on a terminal whose current size is reported by size.
func NewLive(out io.Writer, size func() (columns, rows int)) *Live {
	return &Live{out: out, size: size}
}

// Show replaces the block with a table, cut to fit the terminal. Show(nil) erases the block.
func (l *Live) Show(rows [][]Cell) {
	columns, height := l.size()
	visible := min(len(rows), max(1, height-2))
	var table, block strings.Builder
	Table(&table, rows[:visible], false)
	if hidden := len(rows) - visible; hidden > 0 {
		fmt.Fprintf(&table, "and %d more\n", hidden)
	}
	for line := range strings.Lines(table.String()) {
		// A wrapped line would make erase move the cursor up too little.
		block.WriteString(truncate(strings.TrimSuffix(line, "\n"), columns-1) + "\n")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if block.String() != l.block {
		fmt.Fprint(l.out, l.erase()+block.String())
		l.block = block.String()
	}
}

// Write prints p above the block.
func (l *Live) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := io.WriteString(l.out, l.erase()+string(p)+l.block); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (l *Live) erase() string {
	if l.block == "" {
		return ""
	}
	return fmt.Sprintf("\x1b[%dA\r\x1b[J", strings.Count(l.block, "\n"))
}

// truncate shortens a line to a display width. It cuts near the end but keeps the last columns,
// where progress messages have their byte counts.
func truncate(line string, columns int) string {
	excess := displayWidth(line) - columns
	if excess <= 0 {
		return line
	}
	runes := []rune(line)
	tail := max(0, len(runes)-columns/3)
	head := tail
	for ; excess >= 0 && head > 0; head-- {
		excess -= runeWidth(runes[head-1])
	}
	return string(runes[:head]) + "…" + string(runes[tail:])
}
