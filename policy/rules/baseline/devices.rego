# METADATA
# title: No host devices
# description: >-
#   A device gives raw access to a disk, memory or a serial port, bypassing file permissions. device_cgroup_rules allow
#   devices that the container can create itself.
# custom:
#   way_out: >-
#     Remove it from `devices`, or add the exemption that `gitopsctl explain baseline/devices` prints.
package baseline.devices

harmless := {"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"}

deny contains object.union(data.lib.finding(c, "cdiDevices", message), {"way_out": way_out}) if {
	some c in data.lib.containers
	some device in c.container.cdiDevices
	message := sprintf("%s uses the device %s.", [c.container.name, device])
	way_out := "Remove the device request, or add the exemption that `gitopsctl explain baseline/devices` prints."
}

deny contains data.lib.finding(c, sprintf("devices[%s]", [device.target]), message) if {
	some c in data.lib.containers
	some device in c.container.devices
	not device.source in harmless
	message := sprintf("%s uses the device %s.", [c.container.name, device.source])
}

deny contains object.union(data.lib.finding(c, sprintf("cgroupRules[%d]", [i]), message), {"way_out": way_out}) if {
	some c in data.lib.containers
	some i, rule in c.container.cgroupRules
	message := sprintf("%s allows devices with the cgroup rule %q.", [c.container.name, rule])
	way_out := "Remove it from `device_cgroup_rules`, or add the exemption that `gitopsctl explain baseline/devices` prints."
}
