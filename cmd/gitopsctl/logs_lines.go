package main

import (
	"errors"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// maxLogLine bounds the memory for one line. A longer one is printed in parts.
const maxLogLine = 16 << 20

// join collects the pieces of a long line, between which those of other tasks and streams may arrive. It reports whether
// the result is ready to print.
func (p *logPrinter) join(l api.LogLine) (api.LogLine, bool) {
	i := slices.IndexFunc(p.unfinished, func(start api.LogLine) bool {
		return start.Task == l.Task && start.Container == l.Container && start.Stream == l.Stream && start.Attempt == l.Attempt
	})
	if i >= 0 {
		l.Time = p.unfinished[i].Time
		l.Text = append(p.unfinished[i].Text, l.Text...)
		p.unfinished = slices.Delete(p.unfinished, i, i+1)
	}
	if l.Partial && len(l.Text) < maxLogLine {
		p.unfinished = append(p.unfinished, l)
		return l, false
	}
	return l, true
}

// finish prints the lines whose end has not arrived.
func (p *logPrinter) finish() (err error) {
	for _, l := range p.unfinished {
		printErr := p.print(l)
		err = errors.Join(err, printErr)
	}
	return err
}
