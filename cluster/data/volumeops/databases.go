package volumeops

import (
	"bytes"
	"context"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file recognizes the databases that a copy under a running program may corrupt.

// databaseNames are patterns for the files that identify a data directory.
var databaseNames = []string{
	"PG_VERSION",       // PostgreSQL
	"ibdata1",          // MySQL and MariaDB
	"aria_log_control", // MariaDB
	"WiredTiger",       // MongoDB
	"MANIFEST-[0-9]*",  // LevelDB, RocksDB and Pebble
	"*.aof.manifest",   // Redis and Valkey with an append-only log; they replace a dump atomically
	"schema.DAT",       // Mnesia, as in RabbitMQ
	"queries.active",   // Prometheus
}

// databaseHeaders identify the databases that are one file of any name, as little-endian 64-bit machines write them.
var databaseHeaders = []struct {
	offset int
	magic  string
}{
	{0, "SQLite format 3\x00"},
	{16, "\xde\xc0\xef\xbe"}, // LMDB
	{16, "\xed\xda\x0c\xed"}, // Bolt, as in etcd
}

// minPageSize divides the size of each such file, so that few other files are opened.
const minPageSize = 512

// isDatabaseFile reports whether a regular file belongs to a database.
func isDatabaseFile(root *os.Root, name string, size int64) bool {
	hasWholePages := size > 0 && size%minPageSize == 0
	return marksDatabaseDirectory(name) || hasWholePages && hasDatabaseHeader(root, name)
}

func marksDatabaseDirectory(name string) bool {
	return slices.ContainsFunc(databaseNames, func(pattern string) bool {
		isMatch, _ := path.Match(pattern, path.Base(name))
		return isMatch
	})
}

// pathSet has relative paths, which stand for all that is below them.
type pathSet map[string]bool

func (s pathSet) covers(name string) bool {
	for name != "." && !s[name] {
		name = path.Dir(name)
	}
	return s[name]
}

// roots returns the paths that no other one covers, sorted.
func (s pathSet) roots() []string {
	return slices.DeleteFunc(state.Keys(s), func(name string) bool { return name != "." && s.covers(path.Dir(name)) })
}

// addDatabase adds the database that an entry reveals, if any: its directory, or the file with its journals.
func (s pathSet) addDatabase(f walkedFile) {
	isKnown := len(s) > 0 && s.covers(f.rel)
	switch {
	case !f.Mode().IsRegular() || isKnown || !isDatabaseFile(f.root, f.name, f.Size()):
	case f.rel == "." || marksDatabaseDirectory(f.name):
		s[path.Dir(f.rel)] = true
	default:
		s[f.rel] = true
		for _, suffix := range journalSuffixes {
			s[f.rel+suffix] = true
		}
	}
}

// eachFile visits the regular files that the set covers in a place. Some of its paths need not exist.
func (s pathSet) eachFile(ctx context.Context, p *place, visit func(walkedFile)) {
	for _, root := range s.roots() {
		_ = p.below(root).walk(ctx, func(f walkedFile) error {
			if !f.IsDir() {
				visit(f)
			}
			return nil
		})
	}
}

// readFirstPage returns zeros if the file is too short, or cannot be read.
func readFirstPage(root *os.Root, name string) []byte {
	page := make([]byte, minPageSize)
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a pipe
	if err != nil {
		return page
	}
	defer f.Close()
	if _, err := f.ReadAt(page, 0); err != nil {
		clear(page)
	}
	return page
}

func hasDatabaseHeader(root *os.Root, name string) bool {
	page := readFirstPage(root, name)
	for _, header := range databaseHeaders {
		if bytes.HasPrefix(page[header.offset:], []byte(header.magic)) {
			return true
		}
	}
	return false
}

// usesWriteAheadLog reports whether a file is a SQLite database whose last commits may be in another file.
func usesWriteAheadLog(root *os.Root, name string) bool {
	const writeVersionOffset, walVersion = 18, 2
	page := readFirstPage(root, name)
	return bytes.HasPrefix(page, []byte(databaseHeaders[0].magic)) && page[writeVersionOffset] == walVersion
}
