// Package contexts stores the remote clusters that gitopsctl can connect to. The file holds access
// tokens, so only its owner may read it, and it is replaced atomically.
package contexts

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"

	"github.com/google/renameio/v2/maybe"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
)

// Local is the reserved name of the context that uses the daemon's socket.
const Local = "local"

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$`)

// File is the content of contexts.json.
type File struct {
	Current  string             `json:"current,omitempty"` // the default context; empty = Local
	Contexts map[string]Cluster `json:"contexts"`
}

// Cluster describes how to reach one cluster.
type Cluster struct {
	Addresses []string `json:"addresses"` // host:port
	Token     string   `json:"token"`
	Roots     string   `json:"roots,omitempty"` // PEM certificates; empty = the root that the token pins
}

// location returns the path of the file, or "" if there is no configuration directory.
func location(getenv func(string) string) string {
	const name = "gitopsd/contexts.json"
	switch {
	case getenv("XDG_CONFIG_HOME") != "":
		return filepath.Join(getenv("XDG_CONFIG_HOME"), name)
	case runtime.GOOS == "windows" && getenv("APPDATA") != "":
		return filepath.Join(getenv("APPDATA"), name)
	case getenv("HOME") != "":
		return filepath.Join(getenv("HOME"), ".config", name)
	}
	return ""
}

// Load reads the user's contexts. Without a file or a configuration directory there are none.
func Load(getenv func(string) string) (File, error) {
	path := location(getenv)
	info, err := os.Stat(path)
	if path == "" || errors.Is(err, fs.ErrNotExist) {
		return File{}, nil
	}
	if err != nil {
		return File{}, fmt.Errorf("read contexts: %w", err)
	}
	// Windows has no permission bits. There the ACL of the user's profile protects the file.
	if mode := info.Mode().Perm(); mode&0o077 != 0 && runtime.GOOS != "windows" {
		return File{}, fmt.Errorf("%s holds tokens and is accessible to other users (mode %04o): run chmod 600 %[1]s",
			path, mode)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return File{}, fmt.Errorf("read contexts: %w", err)
	}
	var f File
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&f); err != nil {
		return File{}, fmt.Errorf("%s is damaged or from another version (%w): repair or remove it", path, err)
	}
	return f, nil
}

// Update applies change to the user's contexts and saves them, unless change fails.
func Update(getenv func(string) string, change func(*File) error) error {
	path := location(getenv)
	if path == "" {
		return errors.New("no configuration directory for contexts: set XDG_CONFIG_HOME or HOME")
	}
	f, err := Load(getenv)
	if err != nil {
		return err
	}
	if err := change(&f); err != nil {
		return err
	}
	data, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	if err = os.MkdirAll(filepath.Dir(path), 0o700); err == nil {
		err = maybe.WriteFile(path, append(data, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return nil
}

// Names lists the contexts in sorted order, followed by Local.
func (f *File) Names() []string { return append(slices.Sorted(maps.Keys(f.Contexts)), Local) }

// Add validates a context and adds or replaces it.
func (f *File) Add(name string, c Cluster) error {
	if name == Local {
		return api.Invalidf("context name %q is reserved for the socket: choose another name", name)
	}
	if !validName.MatchString(name) {
		return api.Invalidf("invalid context name %q: use letters, digits, ., - and _, "+
			"starting with a letter or digit", name)
	}
	if _, err := c.options(); err != nil {
		return fmt.Errorf("context %s: %w", name, err)
	}
	if f.Contexts == nil {
		f.Contexts = map[string]Cluster{}
	}
	f.Contexts[name] = c
	return nil
}

// Use makes a context the default.
func (f *File) Use(name string) error {
	if !slices.Contains(f.Names(), name) {
		return api.NotFoundf("context", name, f.Names())
	}
	f.Current = name
	if name == Local {
		f.Current = ""
	}
	return nil
}

// Remove deletes a context. If it was the default, Local becomes the default.
func (f *File) Remove(name string) error {
	if _, ok := f.Contexts[name]; !ok {
		return api.NotFoundf("context", name, f.Names())
	}
	delete(f.Contexts, name)
	if f.Current == name {
		f.Current = ""
	}
	return nil
}

// Options returns the client options of a remote context.
func (f *File) Options(name string) (api.RemoteOptions, error) {
	c, ok := f.Contexts[name]
	if !ok {
		return api.RemoteOptions{}, api.NotFoundf("context", name, f.Names())
	}
	o, err := c.options()
	if err != nil {
		return o, fmt.Errorf("context %s: %w", name, err)
	}
	return o, nil
}

func (c Cluster) options() (o api.RemoteOptions, err error) {
	if o.Addresses = c.Addresses; len(o.Addresses) == 0 {
		return o, errors.New("no address is set: add the context again")
	}
	for _, a := range o.Addresses {
		if host, port, err := net.SplitHostPort(a); err != nil || host == "" || port == "" {
			return o, fmt.Errorf("invalid address %q: use HOST:PORT, as shown by `gitopsctl node show`", a)
		}
	}
	if o.Token, err = api.ParseAccessToken(c.Token); err != nil {
		return o, err
	}
	if c.Roots != "" {
		o.Roots, err = trust.ParseRoots([]byte(c.Roots))
	}
	return o, err
}
