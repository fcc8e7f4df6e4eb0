package sourceedit

import (
	"path"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Omitted returns the settings that select or verify a source's content, and that a `source add` does not name. They
// include those that an earlier one has left out, unless that was approved.
func Omitted(old state.Source, add api.SourceSpec) state.OmittedSettings {
	old = old.Omitted.Restore(old)
	all := state.OmittedSettings{Branch: old.Branch, Tag: old.Tag, TagRange: old.TagRange, WaitFor: old.WaitFor}
	if path.Join("/", old.Path) != "/" {
		all.Path = old.Path
	}
	if old.Verify != "" {
		all.Verify = old.Verify
		all.Signers = old.Signers
	}
	return withoutGiven(all, map[string]bool{
		"branch": add.Branch != "", "tag": add.Tag != "", "path": add.Path != "", "verify": add.Verify != "",
		"tag-range": add.TagRange != "", "wait-for": add.WaitFor != "",
	})
}

func withoutGiven(o state.OmittedSettings, given map[string]bool) state.OmittedSettings {
	if given["branch"] || given["tag"] || given["tag-range"] {
		o.Branch = ""
		o.Tag = ""
		o.TagRange = ""
	}
	if given["wait-for"] {
		o.WaitFor = ""
	}
	if given["path"] {
		o.Path = ""
	}
	if given["verify"] {
		o.Verify = ""
		o.Signers = ""
	}
	return o
}
