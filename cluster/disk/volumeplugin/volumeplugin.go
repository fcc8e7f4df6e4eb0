// Package volumeplugin is a client of Docker's volume plugin protocol, for plugins that run on the host.
package volumeplugin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// DefaultDir is where plugins create their sockets.
const DefaultDir = "/run/docker/plugins"

const (
	callTimeout = 2 * time.Minute // as in Docker; attaching a cloud disk is slow
	maxResponse = 1 << 20
)

// Plugin is one plugin.
type Plugin struct {
	name, socket string
}

// Open finds a plugin in a directory and checks that it provides volumes.
func Open(ctx context.Context, dir, name string) (Plugin, error) {
	p := Plugin{name, filepath.Join(dir, name+".sock")}
	if _, err := os.Stat(p.socket); err != nil {
		nested := filepath.Join(dir, name, name+".sock")
		if _, err := os.Stat(nested); err != nil {
			return p, fmt.Errorf("plugin %s has no socket at %s; start it on this node", name, p.socket)
		}
		p.socket = nested
	}
	res, err := p.call(ctx, "Plugin.Activate", request{})
	if err == nil && !slices.Contains(res.Implements, "VolumeDriver") {
		err = fmt.Errorf("plugin %s is not a volume plugin", name)
	}
	return p, err
}

// Exists reports whether the plugin has a volume. The protocol does not tell a missing volume from other refusals.
func (p Plugin) Exists(ctx context.Context, volume string) (bool, error) {
	res, err := p.call(ctx, "VolumeDriver.Get", request{Name: volume})
	if _, isRefusal := errors.AsType[refusal](err); isRefusal {
		return false, nil
	}
	return res.Volume != nil, err
}

// Create creates a volume.
func (p Plugin) Create(ctx context.Context, volume string, options map[string]string) error {
	_, err := p.call(ctx, "VolumeDriver.Create", request{Name: volume, Opts: options})
	return err
}

// Mount makes a volume available until Unmount is called with the same ID, and returns its directory.
func (p Plugin) Mount(ctx context.Context, volume, id string) (string, error) {
	return p.mountPoint(p.call(ctx, "VolumeDriver.Mount", request{Name: volume, ID: id}))
}

// Unmount ends one use of a volume.
func (p Plugin) Unmount(ctx context.Context, volume, id string) error {
	_, err := p.call(ctx, "VolumeDriver.Unmount", request{Name: volume, ID: id})
	return err
}

func (p Plugin) mountPoint(res response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(res.Mountpoint); err != nil || !info.IsDir() || !filepath.IsAbs(res.Mountpoint) {
		return "", fmt.Errorf("plugin %s returned %.200q, which is not a directory on this node", p.name, res.Mountpoint)
	}
	return res.Mountpoint, nil
}

type request struct {
	Name string            `json:",omitempty"`
	ID   string            `json:",omitempty"`
	Opts map[string]string `json:",omitempty"`
}

type response struct {
	Err        string
	Implements []string
	Mountpoint string
	Volume     *struct{}
}

// refusal is an error that the plugin itself reported.
type refusal string

func (r refusal) Error() string { return string(r) }

func (p Plugin) call(ctx context.Context, method string, in request) (out response, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("plugin %s: %s: %w", p.name, method, err)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://plugin/"+method, bytes.NewReader(body))
	if err != nil {
		return out, err
	}
	req.Header.Set("Content-Type", "application/vnd.docker.plugins.v1.2+json")
	transport := &http.Transport{DisableKeepAlives: true}
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", p.socket)
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return out, err
	}
	defer res.Body.Close()
	err = json.NewDecoder(io.LimitReader(res.Body, maxResponse)).Decode(&out)
	switch {
	case out.Err != "":
		return out, refusal(fmt.Sprintf("%.500s", withoutValues(out.Err, in.Opts)))
	case res.StatusCode != http.StatusOK:
		return out, fmt.Errorf("HTTP status %d", res.StatusCode)
	case errors.Is(err, io.EOF): // some plugins send no body on success
		return out, nil
	}
	return out, err
}

// withoutValues masks the values of options in a plugin's message, because they may be passwords.
func withoutValues(text string, options map[string]string) string {
	const shortest = 6
	for _, value := range options {
		if len(value) >= shortest {
			text = strings.ReplaceAll(text, value, "***")
		}
	}
	return text
}
