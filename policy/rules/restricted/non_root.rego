# METADATA
# title: Containers do not run as root
# description: >-
#   Root in a container is root on the host wherever isolation fails. An unprivileged user limits the damage of a
#   container escape.
# custom:
#   way_out: >-
#     Set `user:` to a non-zero ID, such as 1000, and give that user the directories it writes to.
package restricted.non_root

# The runtime reads a number with its sign: +0 and -0 are 0.
root(user) if regex.match(`^([+-]?0+|root)?(:.*)?$`, user)

user(container) := trim_space(container.user)

deny contains data.lib.finding(c, field, sprintf("a %s hook of %s runs as root.", [key, c.container.name])) if {
	some c in data.lib.containers
	some field, key in {"postStart": "post_start", "preStop": "pre_stop"}
	some hook in object.get(c.container, field, [])
	root(user(hook))
}

deny contains data.lib.finding(c, "user", sprintf("%s runs as root: user is %q.", [c.container.name, c.container.user])) if {
	some c in data.lib.containers
	root(user(c.container))
}

deny contains data.lib.finding(c, "user", sprintf("%s runs as root: neither the service nor the image sets a user.", [c.container.name])) if {
	some c in data.lib.containers
	not c.container.user
	input.images[c.container.image].user == ""
}

deny contains data.lib.finding(c, "user", sprintf("%s runs as root: the image's user is %q.", [c.container.name, image])) if {
	some c in data.lib.containers
	not c.container.user
	image := trim_space(input.images[c.container.image].user)
	image != ""
	root(image)
}

deny contains data.lib.finding(c, "user", message) if {
	some c in data.lib.containers
	not c.container.user
	not c.container.nonRoot # the node refuses to start it as root
	not input.images[c.container.image]
	message := sprintf("%s may run as root: the service sets no user and the image's user is not known yet.", [c.container.name])
}

deny contains object.union(data.lib.finding(c, "user", message), {"way_out": way_out}) if {
	some c in data.lib.containers
	not c.container.user
	not c.container.nonRoot
	trouble := input.images[c.container.image].trouble
	message := sprintf("%s may run as root: the service sets no user and the image's user is not known: %s.", [c.container.name, trouble])
	way_out := "Set `user:`, or run `gitopsctl sync` to query the registry again. It is also retried every minute."
}
