# METADATA
# title: No unconfined profiles
# description: >-
#   The default seccomp and AppArmor profiles and the masked paths in /proc and /sys block kernel interfaces that
#   ordinary programs do not need. A custom seccomp profile that allows system calls by default counts as unconfined.
# custom:
#   way_out: >-
#     Remove the entry from `security_opt`, or use a seccomp profile whose `defaultAction` denies, such as
#     SCMP_ACT_ERRNO. AppArmor profiles loaded on the host are allowed.
package baseline.unconfined

options contains {"at": c, "index": i, "key": pair[1], "value": lower(pair[2])} if {
	some c in data.lib.containers
	some i, written in c.container.securityOpt
	pair := regex.find_all_string_submatch_n(`^\s*([a-z-]+)\s*[=:]\s*(.*?)\s*$`, written, 1)[0]
}

loose("seccomp", value) if {
	not value in {"builtin", "default", "runtime/default"}
	not startswith(value, "deny-by-default@")
}

loose("apparmor", value) if value in {"", "unconfined"}

loose("systempaths", "unconfined")

loose("label", value) if value in {"disable", "type:spc_t", "type=spc_t"}

loose("writable-cgroups", value) if not value in {"false", "0"}

deny contains data.lib.finding(o.at, sprintf("securityOpt[%d]", [o.index]), message) if {
	some o in options
	loose(o.key, o.value)
	message := sprintf("%s disables a protection: %s=%s.", [o.at.container.name, o.key, o.value])
}
