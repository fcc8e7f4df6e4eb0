package volumeops

import (
	"bytes"
	"os"
	"path"
	"slices"
	"syscall"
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
	isNamed := func(pattern string) bool {
		isMatch, _ := path.Match(pattern, path.Base(name))
		return isMatch
	}
	hasWholePages := size > 0 && size%minPageSize == 0
	return slices.ContainsFunc(databaseNames, isNamed) || hasWholePages && hasDatabaseHeader(root, name)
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
