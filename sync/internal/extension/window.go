package extension

import (
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Window is a sync window. A change that has started continues after it closes.
type Window struct {
	Allow    string `yaml:"allow" doc:"Cron expression that opens a window. Changes start only in such windows."`
	Deny     string `yaml:"deny" doc:"Cron expression that opens a window in which no change starts."`
	For      string `yaml:"for" doc:"Length of the window, such as 2h."`
	TimeZone string `yaml:"timezone" doc:"Time zone, such as Europe/Berlin. Default UTC."`
}

const maxWindow = 366 * 24 * time.Hour

// ParseWindows validates sync windows and converts them.
func ParseWindows(entries []*Window) ([]manifest.Window, error) {
	var out []manifest.Window
	for i, e := range entries {
		if e == nil || (e.Allow == "") == (e.Deny == "") {
			return nil, fmt.Errorf("windows[%d] needs exactly one of allow and deny, with a cron expression", i)
		}
		w := manifest.Window{Deny: e.Deny != "", Cron: e.Allow + e.Deny, TimeZone: e.TimeZone}
		if err := cron.Check(w.Cron, w.TimeZone); err != nil {
			return nil, fmt.Errorf("windows[%d]: %w", i, err)
		}
		open, err := time.ParseDuration(e.For)
		if err != nil || open < time.Minute || open > maxWindow {
			return nil, fmt.Errorf("windows[%d].for is %q; use a duration from 1m to %dh, such as 2h",
				i, e.For, maxWindow/time.Hour)
		}
		w.For = manifest.Duration(open)
		out = append(out, w)
	}
	st := manifest.Stack{Windows: out}
	if st.Opens(&cron.Calendar{}, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, errors.New("windows never allow a change; shorten the deny windows")
	}
	return out, nil
}
