# METADATA
# title: No secrets in environment variables
# description: >-
#   A value in `environment` or `.env` stays in the Git history, and every process in the container can read it.
#   Detection is a heuristic based on the variable's name; booleans, numbers, paths and URLs without a password are
#   ignored.
# custom:
#   way_out: >-
#     Use `secrets:` with `gitopsctl secret set`, and the variable's _FILE form if the image has one
#     (POSTGRES_PASSWORD_FILE: /run/secrets/db).
package restricted.literal_secrets

# The names that the first release of this rule recognized. See lib.tightened.
first_names := concat("|", [
	`passw(or)?d|passphrase|secret|token|api_?key|credential|private_?key|access_key`,
	`auth|_dsn|database_url|(^|_)key$|pass$`,
])

is_new(name, value) := false if {
	regex.match(first_names, lower(name))
} else := value == "***"

deny contains data.lib.finding(c, field, message) if {
	some c in data.lib.containers
	some field, key in {"builds": "build.args", "postStart": "post_start", "preStop": "pre_stop"}
	some item in object.get(c.container, field, [])
	some name in item.secretEnv
	message := sprintf("%s sets %s in %s to a value that looks like a secret.", [c.container.name, name, key])
}

deny contains object.union(finding, {"tightened": is_new(name, c.container.env[name])}) if {
	some c in data.lib.containers
	some name in c.container.secretEnv
	message := sprintf("%s sets %s to a value that looks like a secret.", [c.container.name, name])
	finding := data.lib.finding(c, sprintf("env.%s", [name]), message)
}
