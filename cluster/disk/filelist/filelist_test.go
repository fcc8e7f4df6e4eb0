package filelist

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"
)

// The list is from the time 10, and changes count from 20.
const listedAt, since, later = 10, 20, 30

type liveEntry struct {
	Entry
	born, changed int64
}

func file(name string, inode uint64, modified int64) Entry {
	return Entry{Name: name, Inode: inode, Size: 1, Modified: modified}
}

var listed = []Entry{{Name: "a", IsDir: true, Inode: 1}, file("a/photo", 2, 1), file("a.txt", 3, 1)}

func encode(t *testing.T) []byte {
	var list bytes.Buffer
	w := NewWriter(&list)
	for _, e := range listed {
		if err := w.Add(e); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return list.Bytes()
}

func compare(list []byte, live []liveEntry, late ...Entry) (Changes, error) {
	c := Comparison{Later: late, Since: time.Unix(0, since), TimesOf: func(name string) (Times, bool) {
		for _, e := range live {
			if e.Name == name {
				return Times{Changed: time.Unix(0, e.changed), Born: time.Unix(0, e.born)}, true
			}
		}
		return Times{Changed: time.Unix(0, later)}, name == "."
	}}
	if err := c.Open(bytes.NewReader(list)); err != nil {
		return Changes{}, err
	}
	for _, e := range live {
		if err := c.Add(e.Entry); err != nil {
			return Changes{}, err
		}
	}
	return c.Finish()
}

func TestChangesSinceAList(t *testing.T) {
	dir := func(changed int64) liveEntry { return liveEntry{listed[0], 1, changed} }
	photo, text := liveEntry{listed[1], 1, 1}, liveEntry{listed[2], 1, 1}
	const between = listedAt + 1
	for name, c := range map[string]struct {
		live []liveEntry
		want string // new files, new directories, moved and lost files
	}{
		"nothing":           {[]liveEntry{dir(1), photo, text}, "{[] [] map[] []}"},
		"new file":          {[]liveEntry{dir(later), photo, {file("a/thumb", 4, later), later, later}, text}, "{[a/thumb] [] map[] []}"},
		"new with old time": {[]liveEntry{dir(later), photo, {file("a/thumb", 4, 1), later, later}, text}, "{[a/thumb] [] map[] []}"},
		"new directory":     {[]liveEntry{dir(1), photo, text, {Entry{Name: "b", IsDir: true}, later, later}}, "{[] [b] map[] []}"},
		"moved":             {[]liveEntry{dir(later), text, {file("b", 2, 1), 1, later}}, "{[] [] map[b:a/photo] []}"},
		"rewritten":         {[]liveEntry{dir(1), {file("a/photo", 2, later), 1, later}, text}, "{[] [] map[] [a/photo]}"},
		"deleted":           {[]liveEntry{dir(later), text}, "{[] [] map[] [a/photo]}"},
		"directory gone":    {[]liveEntry{text}, "{[] [] map[] [a/photo]}"},
		"reused inode":      {[]liveEntry{dir(later), text, {file("b", 2, later), later, later}}, "{[b] [] map[] [a/photo]}"},
		"old version adds":  {[]liveEntry{dir(between), photo, {file("a/upload", 4, between), between, between}, text}, "{[] [] map[] []}"},
		"old one deletes":   {[]liveEntry{dir(between), text}, "{[] [] map[] []}"},
		"both write":        {[]liveEntry{dir(between), photo, {file("a/upload", 4, later), between, later}, text}, "{[] [] map[] [a/upload]}"},
	} {
		if got, err := compare(encode(t), c.live); fmt.Sprint(got) != c.want || err != nil {
			t.Errorf("%s: got %v, %v; want %s", name, got, err, c.want)
		}
	}
}

func TestFilesThatCameAfterTheListingCountAsListed(t *testing.T) {
	const between = listedAt + 1
	dir, photo, text := liveEntry{listed[0], 1, later}, liveEntry{listed[1], 1, 1}, liveEntry{listed[2], 1, 1}
	upload, last := liveEntry{file("a/upload", 4, between), between, between}, liveEntry{file("z", 5, between), between, between}
	for name, c := range map[string]struct {
		live []liveEntry
		want string
	}{
		"kept":     {[]liveEntry{dir, photo, upload, text, last}, "{[] [] map[] []}"},
		"deleted":  {[]liveEntry{dir, text}, "{[] [] map[] [a/photo a/upload z]}"},
		"replaced": {[]liveEntry{dir, photo, {file("a/upload", 6, later), later, later}, text, last}, "{[] [] map[] [a/upload]}"},
		"moved":    {[]liveEntry{dir, photo, text, {file("b", 4, between), between, later}, last}, "{[] [] map[b:a/upload] []}"},
	} {
		if got, err := compare(encode(t), c.live, last.Entry, upload.Entry, photo.Entry); fmt.Sprint(got) != c.want || err != nil {
			t.Errorf("%s: got %v, %v; want %s", name, got, err, c.want)
		}
	}
}

func TestTruncatedListIsAnError(t *testing.T) {
	list := encode(t)
	for length := range len(list) {
		if _, err := compare(list[:length], nil); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("with %d of %d bytes: %v", length, len(list), err)
		}
	}
}
