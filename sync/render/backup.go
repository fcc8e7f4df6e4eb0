package render

import (
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkBackupIncludes warns of each entry of defaults.backup.include whose path would not be saved.
func (l *Loader) checkBackupIncludes(b *manifest.Bundle) (problems []manifest.Problem) {
	defaults := l.settings.Defaults.Backup
	if defaults == nil || len(b.Stacks) < len(b.Found) { // a stack that has failed may mount it
		return nil
	}
	pos := manifest.Pos{File: l.settings.Path, Line: l.settings.Line("defaults", -1)}
	for _, entry := range defaults.Include {
		if why := extension.ExplainIneffective(entry, b.Stacks); why != "" {
			problems = append(problems, problemAt(manifest.Warn, "backup-include", "", pos,
				"defaults.backup.include has %s, which this entry does not save: %s", entry, why))
		}
	}
	return problems
}
