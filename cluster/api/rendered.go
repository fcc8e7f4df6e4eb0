package api

import (
	"encoding/json"
	"path"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/internal/filemask"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxRenderedFile limits the text of one file in a [RenderedStack].
const maxRenderedFile = 64 << 10

// RenderedStack is what a stack becomes, without its secrets.
type RenderedStack struct {
	Name     string            `json:"name"`
	Services []json.RawMessage `json:"services"`
	Settings json.RawMessage   `json:"settings"` // its networks, volumes, secrets and other fields
	// Files has the text of the mounted files that rendering made, by CONTAINER:PATH.
	Files map[string]string `json:"files,omitempty"`
}

// MaskStack returns a rendered stack for display.
func MaskStack(stack manifest.Stack, blobs map[string]manifest.BlobRef) (RenderedStack, error) {
	out := RenderedStack{Name: stack.Name, Files: map[string]string{}}
	for i := range stack.Services {
		s := &stack.Services[i]
		masked, err := maskService(s)
		if err != nil {
			return out, err
		}
		out.Services = append(out.Services, masked)
		for k := range s.Containers {
			for _, m := range s.Containers[k].Mounts {
				out.addFiles(s, s.Containers[k].Name+":"+m.Target, m, blobs)
			}
		}
	}
	var settings map[string]any
	if err := json.Unmarshal(manifest.Canonical(stack), &settings); err != nil {
		return out, err
	}
	delete(settings, "name")
	delete(settings, "services")
	out.Settings = manifest.Canonical(manifest.MaskValue(settings))
	return out, nil
}

func (r RenderedStack) addFiles(s *manifest.Service, name string, m manifest.Mount, blobs map[string]manifest.BlobRef) {
	entries := []manifest.ListingEntry{{Digest: m.Digest}}
	if m.Dir && json.Unmarshal(blobs[m.Digest].Data, &entries) != nil {
		return
	}
	for _, e := range entries {
		if data := blobs[e.Digest].Data; len(data) > 0 && len(data) <= maxRenderedFile && utf8.Valid(data) {
			file := path.Join(name, e.Path)
			r.Files[file] = s.MaskValues(filemask.Text(file, string(data)))
		}
	}
}
