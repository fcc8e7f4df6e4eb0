package api

import (
	"encoding/json"
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stars stand for a value in the runtime's records; manifest.Masked is the same as JSON.
const stars = "***"

// maskSteps hides the values of fields that are named like a secret, in place.
func maskSteps(steps []plan.Step) {
	for i := range steps {
		for j, c := range steps[i].Fields {
			steps[i].Fields[j] = maskChange(c)
		}
	}
}

// maskChange hides the secret values of a change.
func maskChange(c manifest.Change) manifest.Change { return c.Mask() }

func maskDrift(ds []TaskDrift) {
	for i := range ds {
		for j := range ds[i].Drift {
			if d := &ds[i].Drift[j]; manifest.Sensitive(d.Path) {
				if d.Want != "" {
					d.Want = stars
				}
				if d.Have != "" {
					d.Have = stars
				}
			} else {
				d.Want, d.Have = manifest.MaskText(d.Want), manifest.MaskText(d.Have)
			}
		}
	}
}

// maskRecord hides what looks like a secret in a record of the runtime.
func maskRecord(raw json.RawMessage) (json.RawMessage, error) {
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		return nil, fmt.Errorf("read the runtime's record: %w", err)
	}
	out, err := json.Marshal(manifest.MaskValue(v))
	if err != nil {
		return nil, fmt.Errorf("write the runtime's record: %w", err)
	}
	return out, nil
}
