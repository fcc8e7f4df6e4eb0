package manifest

import (
	"maps"
	"slices"
	"strings"
)

// Metadata is what the files say about a service without any effect on its tasks. Secrets in it are masked.
type Metadata struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// maxMetadataValue limits the bytes of a value. The rest is cut off.
const maxMetadataValue = 1 << 10

// AddMetadata adds labels and annotations to those of a service.
func (s *Stack) AddMetadata(service string, more Metadata) {
	if len(more.Labels)+len(more.Annotations) == 0 {
		return
	}
	if s.Metadata == nil {
		s.Metadata = map[string]Metadata{}
	}
	known := s.Metadata[service]
	s.Metadata[service] = Metadata{addMasked(known.Labels, more.Labels), addMasked(known.Annotations, more.Annotations)}
}

func addMasked(known, more map[string]string) map[string]string {
	for _, name := range slices.Sorted(maps.Keys(more)) {
		value := more[name]
		if known == nil {
			known = map[string]string{}
		}
		if value != "" && Sensitive("labels."+name) || len(Placeholders(value)) > 0 {
			value = stars
		}
		value = MaskText(value)
		known[name] = strings.ToValidUTF8(value[:min(len(value), maxMetadataValue)], "")
	}
	return known
}
