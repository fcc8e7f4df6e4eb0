# METADATA
# title: No sysctls that affect the host
# description: >-
#   Only net.*, System V IPC and POSIX message queue parameters are namespaced. All others change the host, as these do
#   in a host namespace.
# custom:
#   way_out: >-
#     Remove the entry from `sysctls` and set it on the host, in /etc/sysctl.d.
package baseline.sysctls

ipc := {
	"kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shmall", "kernel.shmmax", "kernel.shmmni",
	"kernel.shm_next_id", "kernel.sem_next_id", "kernel.msg_next_id", "kernel.shm_rmid_forced",
}

own(name, service) if {
	startswith(name, "net.")
	object.get(service, "networkMode", "") != "host"
}

own(name, service) if {
	name in ipc
	object.get(service, "ipc", "") != "host"
}

own(name, service) if {
	startswith(name, "fs.mqueue.")
	object.get(service, "ipc", "") != "host"
}

deny contains {
	"service": service.name,
	"path": sprintf("%s.sysctls.%s", [service.name, written]),
	"message": sprintf("%s sets %s, which affects the host.", [service.name, written]),
} if {
	some service in input.stack.services
	some written, _ in service.sysctls
	not own(replace(written, "/", "."), service)
}
