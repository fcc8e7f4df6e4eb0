package adopt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The file of a journal has the first suffix during a cutover, and the second after its success.
const (
	unfinishedSuffix = ".json"
	finishedSuffix   = ".adopted"
)

// journal is what is needed to undo one cutover, of any number of projects.
type journal struct {
	DockerHost string     `json:"dockerHost,omitempty"`
	Containers []string   `json:"containers"` // that were running, in start order
	Copies     []transfer `json:"copies"`

	Stacks   []string          `json:"stacks,omitempty"` // the first one names the file
	Projects []string          `json:"projects,omitempty"`
	Time     time.Time         `json:"time,omitzero"`
	Networks []network         `json:"networks,omitempty"` // removed from Docker
	Restart  map[string]string `json:"restart,omitempty"`  // policy by container
	Shapes   map[string]shape  `json:"shapes,omitempty"`   // by stack

	// From Started until Returned, the stacks have the newest data. Earlier versions stored neither.
	Started  time.Time `json:"started,omitzero"`
	Returned bool      `json:"returned,omitempty"`
	// RecordsStart proves that no start was requested while Started is zero.
	RecordsStart bool `json:"recordsStart,omitempty"`

	outcome string // labels the copies that an undo leaves behind
}

// shape is what must be unchanged in a stack for Docker's containers to fit its data.
type shape struct {
	Images map[string]string `json:"images"` // by service
	Paths  []string          `json:"paths"`
	Copies []string          `json:"copies,omitempty"` // the destinations, also of anonymous volumes

	Checkouts  map[string]string `json:"checkouts,omitempty"` // Docker's path of each writable repository mount
	WrittenDir string            `json:"writtenDir,omitempty"`
}

func shapeOf(layout api.Layout) shape {
	s, paths := shape{Images: map[string]string{}}, map[string]bool{}
	for service, c := range layout.Containers {
		s.Images[service] = c.Image
		for _, m := range c.Mounts {
			paths[m.Path] = true
		}
	}
	delete(paths, "")
	s.Paths = state.Keys(paths)
	return s
}

func (a *Adoption) journalDir() string { return filepath.Join(a.dataRoot, "adopt") }

func (a *Adoption) journalPath(j *journal, suffix string) string {
	return filepath.Join(a.journalDir(), j.Stacks[0]+suffix)
}

func (a *Adoption) writeJournal(j *journal, suffix string) error {
	return writeDurably(a.journalPath(j, suffix), manifest.Canonical(j))
}

// findJournals returns the journals that involve the selected projects, newest first.
func (a *Adoption) findJournals(suffix string) (found []*journal, err error) {
	entries, err := os.ReadDir(a.journalDir())
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("%w; run adopt as root", err)
	}
	for _, entry := range entries {
		stack, isJournal := strings.CutSuffix(entry.Name(), suffix)
		if !isJournal {
			continue
		}
		name := filepath.Join(a.journalDir(), entry.Name())
		data, err := os.ReadFile(name)
		j := &journal{Stacks: []string{stack}} // earlier versions stored no stacks
		if err := cmp.Or(err, json.Unmarshal(data, j)); err != nil || len(j.Stacks) == 0 {
			return nil, fmt.Errorf("read %s: %w", name, cmp.Or(err, os.ErrInvalid))
		}
		if a.All || slices.ContainsFunc(a.Projects, func(project string) bool {
			return slices.Contains(j.Projects, project) || slices.Contains(j.Stacks, cmp.Or(a.Stack, project))
		}) {
			found = append(found, j)
		}
	}
	slices.SortFunc(found, func(a, b *journal) int { return b.Time.Compare(a.Time) })
	return found, nil
}

func (a *Adoption) checkNoJournal() error {
	found, err := a.findJournals(unfinishedSuffix)
	if len(found) > 0 {
		return fmt.Errorf("an adoption of %s has not finished; run `gitopsctl adopt %s --undo`",
			strings.Join(found[0].Stacks, ", "), found[0].Stacks[0])
	}
	return err
}
