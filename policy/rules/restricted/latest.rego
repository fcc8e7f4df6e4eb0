# METADATA
# title: Images do not use the latest tag
# description: >-
#   `latest` or a missing tag does not identify the version that runs or that a rollback restores.
# custom:
#   way_out: >-
#     Use a version tag.
package restricted.latest

deny contains data.lib.finding(c, "image", sprintf("the image of %s has no version tag: %s.", [c.container.name, c.container.image])) if {
	some c in data.lib.containers
	c.container.imageRef.digest == ""
	c.container.imageRef.tag in {"", "latest"}
}

deny contains data.lib.finding(base.at, "builds", message) if {
	some base in data.lib.base_images
	base.ref.digest == ""
	base.ref.tag in {"", "latest"}
	message := sprintf("a base image of %s has no version tag: %s.", [base.at.container.name, base.image])
}
