package checkout

import "cmp"

// Limits bounds the input of a load. Exceeding a limit is a problem of the stack, or an error of the load if it
// concerns no single stack.
type Limits struct {
	FileSize     int64 // bytes of a file that is parsed; default 1 MiB
	ContentFiles int   // files of one mounted directory; default 25,000
	ContentSize  int64 // bytes of one mounted directory; default 1 GiB, or MountedFileSize if that is larger
	Stacks       int   // default 5,000
	Services     int   // of one stack; default 500
	Ports        int   // published by one stack, counting each port of a range; default 32,768
	Units        int   // YAML files of one stack, with those it includes and extends; default 200
	Directories  int   // of the tree; default 50,000

	MountedFileSize int64 // bytes of one mounted file or config; default DefaultMountedFileSize
}

// DefaultMountedFileSize is the default size limit of a mounted repository file.
const DefaultMountedFileSize = 100 << 20

// MaxStackRead limits the bytes that one stack parses. A file counts each time it is read.
const MaxStackRead = 32 << 20

// WithDefaults returns the limits with a default in each zero field.
func (l Limits) WithDefaults() Limits {
	l.FileSize = cmp.Or(l.FileSize, 1<<20)
	l.MountedFileSize = cmp.Or(l.MountedFileSize, DefaultMountedFileSize)
	l.ContentSize = cmp.Or(l.ContentSize, max(1<<30, l.MountedFileSize))
	l.ContentFiles = cmp.Or(l.ContentFiles, 25_000)
	l.Stacks = cmp.Or(l.Stacks, 5000)
	l.Services = cmp.Or(l.Services, 500)
	l.Ports = cmp.Or(l.Ports, 32_768)
	l.Units = cmp.Or(l.Units, 200)
	l.Directories = cmp.Or(l.Directories, 50_000)
	return l
}
