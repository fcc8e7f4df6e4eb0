# METADATA
# title: Images come from trusted registries
# description: >-
#   A registry controls the images that it serves. The policy source lists trusted registries under `registries:`;
#   without that list, this rule allows all.
# custom:
#   way_out: >-
#     Use an image from a trusted registry, or add the registry to `registries:` in the policy source's policy.yaml.
package restricted.registries

trusted(name) if {
	some registry in input.config.registries
	data.lib.within(name, registry)
}

deny contains data.lib.finding(c, "image", message) if {
	count(input.config.registries) > 0
	some c in data.lib.containers
	not c.container.builds
	not trusted(c.container.imageRef.name)
	message := sprintf("the image of %s is not from a trusted registry: %s.", [c.container.name, c.container.imageRef.name])
}

deny contains data.lib.finding(base.at, "builds", message) if {
	some base in data.lib.base_images
	count(input.config.registries) > 0
	not trusted(base.ref.name)
	message := sprintf("a base image of %s is not from a trusted registry: %s.", [base.at.container.name, base.image])
}
