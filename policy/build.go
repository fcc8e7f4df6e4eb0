package policy

import "github.com/gitopsd/gitopsd/sync/manifest"

// enrichBuilds adds the parts of base image references to a container's JSON, and masks the
// variables of its builds and hooks.
func enrichBuilds(doc map[string]any, c *manifest.Container) {
	for i, build := range objects(doc["builds"]) {
		refs := []any{}
		for _, image := range c.Builds[i].BaseImages {
			refs = append(refs, splitImage(image).object())
		}
		build["baseImageRefs"], build["secretEnv"] = refs, secretEnv(c.Builds[i].Args)
		mask(build["env"], "env")
		mask(build["labels"], "labels")
	}
	for key, hooks := range map[string][]manifest.LifecycleHook{"postStart": c.PostStart, "preStop": c.PreStop} {
		for i, hook := range objects(doc[key]) {
			hook["secretEnv"] = secretEnv(hooks[i].Env)
			mask(hook["env"], "env")
		}
	}
}
