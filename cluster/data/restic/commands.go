package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// message holds the fields of restic's JSON lines that are used.
type message struct {
	Type     string `json:"message_type"`
	Message  string `json:"message"`
	Read     int64  `json:"bytes_done"`
	Restored int64  `json:"bytes_restored"`
	Files    int64  `json:"files_done"`
	Total    int64  `json:"total_bytes"`
	Size     int64  `json:"total_bytes_processed"`
	Snapshot string `json:"snapshot_id"`
	Error    struct {
		Message string `json:"message"`
	} `json:"error"`
}

// diagnostics keeps the first lines of standard error and the last one.
type diagnostics []string

// terminalCode matches the escape sequences that restic prints even without a terminal.
var terminalCode = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]`)

// add returns the text of the line.
func (d *diagnostics) add(line []byte) string {
	const keepFirst = 2
	var m message
	line = terminalCode.ReplaceAll(line, nil)
	_ = json.Unmarshal(line, &m) // most lines are plain text
	text := terminalCode.ReplaceAllString(cmp.Or(m.Error.Message, m.Message, string(line)), "")
	text = strings.Join(strings.Fields(text), " ")
	if text != "" {
		//inplace:ok the receiver is the list of one command
		*d = append((*d)[:min(len(*d), keepFirst)], text)
	}
	return text
}

// Progress receives the bytes processed so far, and the total if it is known.
type Progress func(done, total int64)

// statusWriter reads restic's JSON lines.
type statusWriter struct {
	lineWriter
	active *activity // of the process that writes them
}

// follow returns the writer that passes status lines to progress and stores the summary.
func follow(progress Progress, summary *message) io.Writer {
	w := new(statusWriter)
	w.handle = func(line []byte) {
		var m message
		if json.Unmarshal(line, &m) != nil {
			return
		}
		switch m.Type {
		case "status":
			w.active.status(time.Now(), m.Read+m.Restored+m.Files)
			progress(m.Read+m.Restored, m.Total)
		case "summary":
			*summary = m
		}
	}
	return w
}

// Prepare checks the credentials, and creates the repository if it does not exist.
func (r *Repository) Prepare(ctx context.Context) (created bool, err error) {
	if err := CheckVersion(ctx); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	// init comes first: it never overwrites a repository, and unlike other commands it does not retry
	// for minutes if the bucket is missing or the credentials are wrong.
	err = r.run(ctx, nil, nil, "init")
	if err != nil && strings.Contains(err.Error(), " already ") {
		return false, r.Ping(ctx)
	}
	return err == nil, err
}

// Ping returns an error unless the repository can be opened.
func (r *Repository) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return r.run(ctx, nil, nil, "cat", "config", "--no-lock")
}

// Input selects what a backup reads. The zero value reads the changed files of the snapshot's volumes.
type Input struct {
	// Reread ignores timestamps, which miss some writes through memory mappings.
	Reread bool
	// Parent is the snapshot that supplies the unchanged files. By default, restic chooses it.
	Parent string
	// SkipNames lists the names of directories that are left out of the volumes at any depth.
	SkipNames []string
	// File is stored as Name instead of the volumes. Unlike a pipe, it cannot end early.
	File *os.File
	Name string
}

// Backup takes the snapshot that s describes, and sets its ID and size.
func (r *Repository) Backup(ctx context.Context, s *api.Snapshot, in Input, progress Progress) error {
	args := []string{"backup", "--json", "--host=" + s.Node}
	for _, tag := range encodeTags(s) {
		args = append(args, "--tag="+tag)
	}
	if in.Reread {
		args = append(args, "--force")
	}
	if in.Parent != "" {
		args = append(args, "--parent="+in.Parent)
	}
	for name, path := range s.Volumes {
		for _, rel := range s.LeftOut[name] {
			args = append(args, "--exclude="+globEscaper.Replace(filepath.Join(path, rel)))
		}
		for _, skipped := range in.SkipNames {
			args = append(args, "--exclude="+globEscaper.Replace(path)+"/**/"+skipped)
		}
	}
	var stdin io.Reader
	if in.File != nil {
		args, stdin = append(args, "--stdin", "--stdin-filename="+in.Name), in.File
	} else {
		args = append(args, slices.Compact(slices.Sorted(maps.Values(s.Volumes)))...)
	}
	var summary message
	err := r.run(ctx, stdin, follow(progress, &summary), args...)
	s.ID, s.Bytes = summary.Snapshot, summary.Size
	if hasLostParent(err) && api.IsSnapshotID(s.ID) && !in.Reread && in.File == nil {
		if forgetErr := r.Forget(ctx, []string{s.ID}, false); forgetErr != nil {
			return errors.Join(err, forgetErr)
		}
		in.Reread = true
		in.Parent = ""
		return r.Backup(ctx, s, in, progress)
	}
	if err == nil && !api.IsSnapshotID(s.ID) {
		return fmt.Errorf("repository %s: restic reported no snapshot", r.Name)
	}
	return err
}

// AllSnapshots lists the snapshots of all stacks, oldest first.
func (r *Repository) AllSnapshots(ctx context.Context) ([]api.Snapshot, error) {
	return r.list(ctx, "--tag="+markerTag)
}

// LacksSnapshot reports whether the repository in a directory certainly does not have a snapshot. It needs no
// password, and for a full ID only one lookup.
func LacksSnapshot(dir, id string) bool {
	dir = filepath.Join(dir, "snapshots")
	if _, err := os.Stat(filepath.Join(dir, id)); !errors.Is(err, os.ErrNotExist) {
		return false
	}
	all, err := os.ReadDir(dir)
	hasID := func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), id) }
	return (err == nil || errors.Is(err, os.ErrNotExist)) && !slices.ContainsFunc(all, hasID)
}

// LacksRepository reports whether a directory certainly has no repository.
func LacksRepository(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "config"))
	return errors.Is(err, os.ErrNotExist)
}

// Snapshot returns a snapshot by its ID.
func (r *Repository) Snapshot(ctx context.Context, id string) (api.Snapshot, error) {
	if api.IsSnapshotID(id) {
		if found, err := r.list(ctx, id); err != nil || len(found) == 1 {
			return append(found, api.Snapshot{})[0], err
		}
	}
	return api.Snapshot{}, fmt.Errorf("repository %s: snapshot %.8s does not exist or is unreadable; "+
		"see `gitopsctl volume snapshots`", r.Name, id)
}

func (r *Repository) list(ctx context.Context, filter string) ([]api.Snapshot, error) {
	return r.listMarked(ctx, markerTag, filter)
}

func (r *Repository) listMarked(ctx context.Context, marker, filter string) (all []api.Snapshot, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var stored []storedSnapshot
	invalid := io.ErrUnexpectedEOF
	out := &lineWriter{handle: func(line []byte) { invalid = json.Unmarshal(line, &stored) }}
	if err := r.run(ctx, nil, out, "snapshots", "--json", "--no-lock", filter); err != nil {
		return nil, err
	}
	if invalid != nil {
		return nil, fmt.Errorf("repository %s: read the list of snapshots: %w", r.Name, invalid)
	}
	for _, s := range stored {
		if api.IsSnapshotID(s.ID) && slices.Contains(s.Tags, marker) {
			all = append(all, s.decode(r.Name))
		}
	}
	slices.SortStableFunc(all, func(a, b api.Snapshot) int { return a.Time.Compare(b.Time) })
	return all, nil
}

// HasPath reports whether a snapshot has a file or directory.
func (r *Repository) HasPath(ctx context.Context, id, path string) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	out := &lineWriter{handle: func(line []byte) {
		var node struct {
			Path string `json:"path"`
		}
		found = found || json.Unmarshal(line, &node) == nil && node.Path == path
	}}
	err = r.run(ctx, nil, out, "ls", "--json", "--no-lock", id, path)
	return found, err
}

// Walk calls visit for the directories and regular files of a snapshot at and below a path, with their relative names.
func (r *Repository) Walk(ctx context.Context, id, path string, visit func(rel string, isFile bool, modified time.Time)) error {
	out := &lineWriter{handle: func(line []byte) {
		var node struct {
			Path     string    `json:"path"`
			Type     string    `json:"type"`
			Modified time.Time `json:"mtime"`
		}
		if json.Unmarshal(line, &node) != nil || node.Type != "file" && node.Type != "dir" {
			return
		}
		if rel, err := filepath.Rel(path, node.Path); err == nil && filepath.IsLocal(rel) {
			visit(rel, node.Type == "file", node.Modified)
		}
	}}
	return r.run(ctx, nil, out, "ls", "--json", "--no-lock", "--recursive", id, path)
}

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Restore writes one path of a snapshot into dir, under its base name, and verifies the files.
func (r *Repository) Restore(ctx context.Context, id, path, dir string, progress Progress) error {
	// Restoring the parent also restores the owner and mode of the path itself.
	return r.read(ctx, follow(progress, new(message)), "restore", "--json", "--sparse", "--verify",
		"--target="+dir, "--include=/"+globEscaper.Replace(filepath.Base(path)), id+":"+filepath.Dir(path))
}

// Dump writes a file of a snapshot, or a directory as a tar archive. It bypasses the cache, so it
// authenticates everything that it needs from the repository.
func (r *Repository) Dump(ctx context.Context, id, path string, w io.Writer) error {
	return r.read(ctx, w, "dump", "--quiet", "--no-cache", id, path)
}

// Forget deletes snapshots. With prune, it also deletes the data that no snapshot needs any more.
func (r *Repository) Forget(ctx context.Context, ids []string, prune bool) error {
	const batch = 1000
	for chunk := range slices.Chunk(ids, batch) {
		if err := r.run(ctx, nil, nil,
			append([]string{"forget", fmt.Sprint("--prune=", prune)}, chunk...)...); err != nil {
			return err
		}
	}
	return nil
}
