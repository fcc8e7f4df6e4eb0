package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// externalConfigPrefix starts the name of the secret that holds an external config.
const externalConfigPrefix = "config."

// externalConfigs mounts a service's external configs, which are stored like external secrets.
func (c *converter) externalConfigs(in types.ServiceConfig, k *manifest.Container) {
	for _, use := range in.Configs {
		decl := c.project.Configs[use.Source]
		if !decl.External {
			continue
		}
		secret := manifest.Secret{
			Name: externalConfigPrefix + decl.Name, Key: externalConfigPrefix + use.Source, External: true,
		}
		if !slices.Contains(c.Out.Secrets, secret) {
			c.Out.Secrets = append(c.Out.Secrets, secret)
			slices.SortStableFunc(c.Out.Secrets, func(a, b manifest.Secret) int {
				return strings.Compare(a.Name, b.Name)
			})
			c.recordOrigin("secrets."+secret.Key, "configs", use.Source)
			pos, _ := c.Locate("configs", use.Source)
			c.Add(manifest.Notice, "config-external", pos, "",
				"config %s is external; set it with: gitopsctl secret set %s", use.Source, secret.Name)
		}
		mounted := manifest.SecretUse{
			Secret: secret.Name, Target: path.Join("/", cmp.Or(use.Target, use.Source)), UID: use.UID, GID: use.GID,
		}
		if use.Mode != nil {
			mounted.Mode = uint32(*use.Mode) & 0o7777
		}
		c.recordOrigin(in.Name+".secrets["+mounted.Target+"]", "services", in.Name, "configs", use.Source)
		k.Secrets = append(k.Secrets, mounted)
	}
	k.Secrets = slices.Clone(k.Secrets)
	slices.SortStableFunc(k.Secrets, func(a, b manifest.SecretUse) int { return strings.Compare(a.Target, b.Target) })
}
