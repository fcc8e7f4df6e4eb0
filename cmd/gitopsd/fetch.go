package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	units "github.com/docker/go-units"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cmd/internal/downloads"
	"github.com/gitopsd/gitopsd/cmd/internal/sources"
)

// fetchOptions are the flags for Git servers and registries.
type fetchOptions struct {
	registries  containerd.RegistryOptions
	maxFileSize sizeFlag
	maxRepoSize sizeFlag
	gitTimeout  time.Duration
	cdiDirs     []string
}

func (o *fetchOptions) addFlags(f *pflag.FlagSet) {
	o.maxFileSize, o.maxRepoSize = sources.DefaultMaxFileSize, sources.DefaultMaxRepoSize
	f.Var(&o.maxFileSize, "max-file-size", "largest repository file that a service may mount; the same on all nodes")
	f.Var(&o.maxRepoSize, "max-repo-size", "size limit of one Git fetch and of one commit; at least twice --max-file-size")
	f.DurationVar(&o.gitTimeout, "git-timeout", sources.DefaultTimeout, "time limit of one Git fetch")
	f.StringSliceVar(&o.registries.CertDirs, "registry-certs-dir", downloads.DefaultCertDirs,
		"directories with REGISTRY/hosts.toml or REGISTRY/ca.crt; the first match is used")
	f.StringSliceVar(&o.cdiDirs, "cdi-spec-dir", []string{"/etc/cdi", "/var/run/cdi"},
		"directories with CDI specs of GPUs and other devices")
	f.StringSliceVar(&o.registries.Mirrors, "registry-mirror", nil,
		"mirror to try first: a URL for Docker Hub, or REGISTRY=URL (repeatable)")
	f.DurationVar(&o.registries.StallTimeout, "pull-stall-timeout", time.Minute,
		"retry an image download that receives no data for this long")
}

func (o *fetchOptions) validate() error {
	if o.gitTimeout < 0 || o.registries.StallTimeout < 0 {
		return errors.New("--git-timeout and --pull-stall-timeout must not be negative; use a duration such as 5m")
	}
	if err := o.registries.Check(); err != nil {
		return fmt.Errorf("--registry-mirror: %w", err)
	}
	return nil
}

// openSources validates the flags and opens the Git store in the data directory.
func (o *fetchOptions) openSources(dataDir, cluster string, plainHTTP []string, log *slog.Logger) (*sources.Sources, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	return sources.Open(sources.Config{
		Dir:         filepath.Join(dataDir, "git"),
		Cluster:     cluster,
		MaxFileSize: int64(o.maxFileSize),
		MaxRepoSize: int64(o.maxRepoSize),
		Timeout:     o.gitTimeout,
		Log:         log,
		Downloads:   downloads.Cache{Dir: filepath.Join(dataDir, "downloads"), PlainHTTP: plainHTTP, CertDirs: o.registries.CertDirs},
	})
}

// maxBlobSize is the limit of the blob store, which also holds listings and the files of earlier revisions.
func (o *fetchOptions) maxBlobSize() int64 {
	return max(int64(o.maxFileSize), sources.DefaultMaxFileSize)
}

// sizeFlag is a number of bytes, written as 100MiB.
type sizeFlag int64

func (s *sizeFlag) Type() string { return "size" }

func (s *sizeFlag) String() string {
	text := units.BytesSize(float64(*s))
	if n, _ := units.RAMInBytes(text); n != int64(*s) {
		return fmt.Sprint(int64(*s))
	}
	return text
}

func (s *sizeFlag) Set(text string) error {
	n, err := units.RAMInBytes(text)
	if err != nil || n < units.MiB || n > units.TiB {
		return errors.New("use a size from 1MiB to 1TiB, such as 500MiB")
	}
	*s = sizeFlag(n)
	return nil
}

// importProgress prints how much of an image archive has been read.
type importProgress struct {
	io.Reader
	out         io.Writer
	isTerminal  bool
	name        string
	read, shown int64
	total       int64 // 0 for a pipe
}

// withImportProgress reports the reading of archive on standard error. Call done when the import has ended.
func withImportProgress(archive io.Reader, path string) (r io.Reader, done func()) {
	p := &importProgress{Reader: archive, out: os.Stderr, isTerminal: term.IsTerminal(int(os.Stderr.Fd())), name: path}
	if path == "-" {
		p.name = "standard input"
	} else if info, err := os.Stat(path); err == nil {
		p.total = info.Size()
	}
	return p, func() {
		if p.isTerminal {
			fmt.Fprint(p.out, eraseLine)
		}
	}
}

const eraseLine = "\r\x1b[K"

func (p *importProgress) Read(buf []byte) (int, error) {
	n, err := p.Reader.Read(buf)
	p.read += int64(n)
	step, format := int64(128*units.MiB), "Importing %s: %s\n"
	if p.isTerminal {
		step, format = 4*units.MiB, eraseLine+"Importing %s: %s"
	}
	isComplete := n > 0 && p.shown > 0 && p.read == p.total
	if p.read-p.shown < step && !isComplete {
		return n, err
	}
	p.shown = p.read
	text := units.BytesSize(float64(p.read))
	if isComplete {
		text += " read, unpacking"
	} else if p.total > 0 {
		text += " of " + units.BytesSize(float64(p.total))
	}
	fmt.Fprintf(p.out, format, p.name, text)
	return n, err
}
