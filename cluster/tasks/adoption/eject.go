package adoption

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file hands the images and the values of a stack to Docker Compose, and records that it has left.

func eject(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := r.Leader.View()
	name := taskops.HoldName(r.Stack)
	hold, isHeld := state.Holds.Get(v, name)
	isOtherHold := r.Revision != "" && r.Revision != strconv.FormatUint(hold.Version, 10)
	if !isHeld || isOtherHold || len(hold.Value.Targets) > 0 || len(deployment.UnstoppedTasks(v, r.Stack, state.Hold{})) > 0 {
		return api.Result{}, api.Conflictf("stack %s was started during the copy; run eject again", r.Stack)
	}
	why := state.Reason{ID: api.ReasonStopped, Message: "stopped by " + r.Actor + " (ejected to Docker Compose)"}
	change := state.Holds.Put(name, hold.Version, operate.Ejection(v, r.Stack, why))
	return r.Commit(ctx, "ejected "+r.Stack+" to Docker Compose", change)
}

func recordValuesExport(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	return r.Commit(ctx, "exported the variables and secrets of "+r.Stack+" on node "+r.Leader.View().NodeName(r.Node))
}

// stagingDir returns a directory of this node that only root can open.
func (h handlers) stagingDir() (string, error) {
	node, _ := h.View().Nodes.Get(h.ID)
	dir := filepath.Join(node.Value.DataRoot, "adopt")
	return dir, os.MkdirAll(dir, 0o700)
}

func (h handlers) writeValues(ctx context.Context, _ api.Reader, q api.ValuesExport) (out api.ValuesFile, err error) {
	caller := api.CallerOf(ctx)
	if !caller.IsLocal() {
		return out, api.Deniedf("", "only root on this node's own socket may export values; run eject there")
	}
	values, err := h.openValues(h.View(), q.Stack)
	if err != nil {
		return out, err
	}
	op := api.Operation{ID: api.NewRequestID(), Stack: q.Stack, Node: h.ID, Actor: cmp.Or(q.Actor, caller.Name)}
	if _, err := h.Backend.Operate(ctx, api.RecordValuesExport.With(op, struct{}{})); err != nil {
		return out, fmt.Errorf("add the export to the audit trail: %w", err)
	}
	dir, err := h.stagingDir()
	if err != nil {
		return out, err
	}
	out.Path = filepath.Join(dir, q.Stack+".values")
	return out, os.WriteFile(out.Path, manifest.Canonical(values), 0o600)
}

// openValues returns the values that the tasks of a stack have. A server adds the stored variables that no task uses.
func (h handlers) openValues(v *state.View, name string) (api.DepartingValues, error) {
	out := api.DepartingValues{Variables: manifest.SealedValues{}, Secrets: map[string][]byte{}}
	stack, _, err := runningStack(v, name)
	if err != nil {
		return out, err
	}
	stored, _ := v.Stacks.Get(name)
	if all, err := h.Secrets.Values(v, stored.Value.Source); err == nil { // the client reports what it lacks
		out.Variables = byPlaceholder(all.Sets, &stack)
	}
	for _, s := range stack.Services {
		for _, c := range s.Containers {
			for _, use := range c.Secrets {
				_, secret, _ := v.SecretOf(use)
				value, err := v.OpenFilled(secret.Value, h.Secrets.Open)
				switch {
				case err != nil:
					return out, api.Conflictf("this node cannot open secret %s; run %s here first: %v", use.Secret, s.Name, err)
				case use.HoldsValues():
					maps.Copy(out.Variables, manifest.DecodeSealedValues(value))
				default:
					out.Secrets[use.Secret] = value
				}
			}
		}
	}
	return out, nil
}

// byPlaceholder returns the stored variables of a stack. The sets of a node follow those of its source, and win.
func byPlaceholder(sets []manifest.VariableSet, stack *manifest.Stack) manifest.SealedValues {
	out := manifest.SealedValues{}
	for _, set := range sets {
		origin := "stack:"
		if set.Stack == "" {
			origin = "source:"
		}
		for _, v := range set.Variables {
			if set.AppliesTo(stack.Name, stack.Node) && set.From == "" && !set.Mounted {
				out[manifest.Placeholder(origin+set.File, v.Name)] = v.Value
			}
		}
	}
	return out
}

func (h handlers) exportImage(ctx context.Context, _ api.Reader, q api.ImageExport) (api.Transfer, error) {
	if !api.CallerOf(ctx).IsLocal() {
		return nil, api.Deniedf("", "only root on this node's own socket may export images; run eject there")
	}
	return func(ctx context.Context, _ io.Reader, out io.Writer) error {
		ctx, cancel := context.WithTimeout(ctx, pullTimeout)
		defer cancel()
		stack, _ := h.View().Stacks.Get(q.Stack)
		ctx = runtime.PullAs(ctx, team.Scope{Source: stack.Value.Source, Stack: q.Stack})
		staging, err := h.stagingDir()
		if err != nil {
			return err
		}
		dir, err := os.MkdirTemp(staging, "image-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		err = h.images.ExportLayout(ctx, q.Image, q.Digest, q.Platform, dir)
		if errors.Is(err, runtime.ErrNotFound) { // the service runs on another node
			if _, err = h.images.Ensure(ctx, q.Image, q.Digest, q.Platform); err == nil {
				err = h.images.ExportLayout(ctx, q.Image, q.Digest, q.Platform, dir)
			}
		}
		if err != nil {
			return err
		}
		return writeDockerArchive(out, dir, q.Tag)
	}, nil
}

// writeDockerArchive converts an OCI layout of one image to the format that both of Docker's image stores load.
func writeDockerArchive(out io.Writer, dir, tag string) error {
	type descriptor struct{ Digest, MediaType string }
	var parts struct {
		Manifests, Layers []descriptor
		Config            descriptor
	}
	read := func(name string) error {
		data, err := os.ReadFile(filepath.Join(dir, name))
		return errors.Join(err, json.Unmarshal(data, &parts))
	}
	blob := func(d descriptor) string { return path.Join("blobs", strings.Replace(d.Digest, ":", "/", 1)) }
	if err := read("index.json"); err != nil {
		return err
	}
	if err := read(blob(parts.Manifests[0])); err != nil {
		return err
	}
	var layers []string
	for _, layer := range parts.Layers {
		if strings.HasSuffix(layer.MediaType, "zstd") && !slices.Contains(layers, blob(layer)) { // older engines cannot read it
			if err := decompress(filepath.Join(dir, blob(layer))); err != nil {
				return err
			}
		}
		layers = append(layers, blob(layer))
	}
	entries := []map[string]any{{"Config": blob(parts.Config), "Layers": layers, "RepoTags": []string{tag}}}
	archive := tar.NewWriter(out)
	if err := os.Remove(filepath.Join(dir, "index.json")); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(dir, "oci-layout")); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "manifest.json"), manifest.Canonical(entries), 0o600); err != nil {
		return err
	}
	if err := archive.AddFS(os.DirFS(dir)); err != nil {
		return err
	}
	return archive.Close()
}

// decompress replaces a zstd file with its content.
func decompress(name string) error {
	in, err := os.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	content, err := zstd.NewReader(in)
	if err != nil {
		return err
	}
	defer content.Close()
	out, err := os.Create(name + ".tar")
	if err != nil {
		return err
	}
	_, err = content.WriteTo(out)
	if err := errors.Join(err, out.Close()); err != nil {
		return err
	}
	return os.Rename(out.Name(), name)
}
