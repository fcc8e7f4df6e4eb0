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
	Added    int64  `json:"data_added_packed"`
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
	if lacksSnapshot(err) && s.ID == "" && !in.Reread && in.File == nil { // the parent, or one that restic read in its search
		in.Reread = in.Parent == ""
		in.Parent = ""
		return r.Backup(ctx, s, in, progress)
	}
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
	return r.listTagged(ctx, markerTag)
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

// Node is an entry of a snapshot.
type Node struct {
	Path     string    `json:"path"`
	Type     string    `json:"type"` // such as file, dir or symlink
	Size     int64     `json:"size"`
	Modified time.Time `json:"mtime"`
}

// Walk calls visit for the entries of a snapshot at and below a path, with their relative names. A directory precedes
// its entries.
func (r *Repository) Walk(ctx context.Context, id, path string, visit func(rel string, node Node)) error {
	out := &lineWriter{handle: func(line []byte) {
		var node Node
		if json.Unmarshal(line, &node) != nil || node.Type == "" {
			return
		}
		if rel, err := filepath.Rel(path, node.Path); err == nil && filepath.IsLocal(rel) {
			visit(rel, node)
		}
	}}
	return r.run(ctx, nil, out, "ls", "--json", "--no-lock", "--recursive", id, path)
}

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// maxArguments is how many snapshots or paths one command gets.
const maxArguments = 1000

// Restore writes one path of a snapshot into dir, under its base name, and verifies the files.
func (r *Repository) Restore(ctx context.Context, id, path, dir string, progress Progress) error {
	return r.RestoreSome(ctx, id, path, []string{"."}, dir, progress)
}

// RestoreSome is [Repository.Restore] for some relative names below the path.
func (r *Repository) RestoreSome(ctx context.Context, id, path string, names []string, dir string, progress Progress) error {
	for chunk := range slices.Chunk(names, maxArguments) {
		args := []string{"restore", "--json", "--sparse", "--verify", "--target=" + dir}
		for _, name := range chunk {
			args = append(args, "--include=/"+globEscaper.Replace(filepath.Join(filepath.Base(path), name)))
		}
		// Restoring the parent also restores the owner and mode of the path itself.
		if err := r.read(ctx, follow(progress, new(message)), append(args, id+":"+filepath.Dir(path))...); err != nil {
			return err
		}
	}
	return nil
}

// Dump writes a file of a snapshot, or a directory as a tar archive. It bypasses the cache, so it
// authenticates everything that it needs from the repository.
func (r *Repository) Dump(ctx context.Context, id, path string, w io.Writer) error {
	return r.read(ctx, w, "dump", "--quiet", "--no-cache", id, path)
}

// Forget deletes snapshots. With prune, it also deletes the data that no snapshot needs any more.
func (r *Repository) Forget(ctx context.Context, ids []string, prune bool) error {
	forget := func(some []string) error {
		return r.run(ctx, nil, nil, append([]string{"forget", fmt.Sprint("--prune=", prune)}, some...)...)
	}
	for chunk := range slices.Chunk(ids, maxArguments) {
		err := forget(chunk)
		if lacksSnapshot(err) { // since restic 0.20, also if another node has just deleted one
			if left, listErr := r.existing(ctx, chunk); listErr == nil && len(left) == 0 {
				err = nil
			} else if listErr == nil && len(left) < len(chunk) {
				err = forget(left)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
