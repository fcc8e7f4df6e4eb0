# METADATA
# title: Images are pinned by digest
# description: >-
#   A tag can be moved to another image. A digest guarantees that the reviewed image runs, including after a rollback.
# custom:
#   way_out: >-
#     Add the digest, as in `nginx:1.29@sha256:…`; `docker buildx imagetools inspect IMAGE` prints it.
package restricted.digest

deny contains data.lib.finding(c, "image", sprintf("the image of %s is not pinned: %s.", [c.container.name, c.container.image])) if {
	some c in data.lib.containers
	c.container.imageRef.digest == ""
	not c.container.builds
}

deny contains data.lib.finding(base.at, "builds", message) if {
	some base in data.lib.base_images
	base.ref.digest == ""
	message := sprintf("a base image of %s is not pinned: %s.", [base.at.container.name, base.image])
}
