package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// forgeOptions are the flags of a source for pull requests, previews and commits.
type forgeOptions struct {
	spec                      api.ForgeSpec
	token, appKey, signingKey string // file names
	memory, cpus              string
}

func (o *forgeOptions) flags(f *pflag.FlagSet) {
	previews := &o.spec.Previews
	f.StringVar(&o.spec.Kind, "forge", "", "review pull requests on github, gitlab, gitea or forgejo")
	f.StringVar(&o.spec.API, "forge-api", "", "`URL` of the forge's API (default: from the source's URL)")
	f.StringVar(&o.token, "forge-token-file", "", "`file` with the forge's token (default: --token-file)")
	f.StringVar(&o.spec.AppID, "github-app-id", "", "authenticate as the GitHub App with this `ID`")
	f.StringVar(&o.appKey, "github-app-key-file", "", "`file` with the GitHub App's private key")
	f.IntVar(&previews.Max, "previews", 0, "run previews of up to `N` labeled pull requests")
	f.StringVar(&previews.Domain, "preview-domain", "", "serve the routes of previews below this `domain`")
	f.DurationVar((*time.Duration)(&previews.TTL), "preview-ttl", 0, "lifetime of a preview after a push (default 72h)")
	f.IntVar(&previews.Quota.Tasks, "preview-tasks", 0, "task quota of one preview (default 10)")
	f.StringVar(&o.memory, "preview-memory", "", "memory quota of one preview (default 2GiB)")
	f.StringVar(&o.cpus, "preview-cpus", "", "CPU quota of one preview (default 2)")
	f.StringVar(&o.spec.Author, "commit-author", "", `author of the agent's commits, as "Name <address>"`)
	f.StringVar(&o.signingKey, "commit-key-file", "", "`file` with an SSH key that signs the agent's commits")
}

// fill adds the settings to a source if any flag is set.
func (o *forgeOptions) fill(source *api.SourceSpec) (err error) {
	files := map[*string]string{&o.spec.Token: o.token, &o.spec.AppKey: o.appKey, &o.spec.SigningKey: o.signingKey}
	for into, path := range files {
		if path == "" {
			continue
		}
		data, err := readFile(path, maxCredential)
		if err != nil {
			return err
		}
		if *into = strings.TrimSpace(string(data)); *into == "" {
			return fmt.Errorf("%s is empty", path)
		}
	}
	quota := &o.spec.Previews.Quota
	if o.memory != "" {
		size, err := render.ParseSize(o.memory)
		if err != nil {
			return fmt.Errorf("--preview-memory: %w", err)
		}
		quota.Memory = manifest.Bytes(size)
	}
	if o.cpus != "" {
		if quota.CPU, err = manifest.ParseCPU(o.cpus); err != nil {
			return fmt.Errorf("--preview-cpus: %w", err)
		}
	}
	if o.spec != (api.ForgeSpec{}) {
		source.Forge = &o.spec
	}
	return nil
}
