container:
  securityOpt: ["seccomp=unconfined", "seccomp:unconfined", "apparmor=unconfined", "apparmor:Unconfined", "systempaths=unconfined",
    "label:disable", "label=type:spc_t", "seccomp = ./own.json", "writable-cgroups=true",
    "seccomp=allow-by-default@sha256:00", "apparmor="]
want:
  - "web.securityOpt[0]: web disables a protection: seccomp=unconfined."
  - "web.securityOpt[10]: web disables a protection: apparmor=."
  - "web.securityOpt[1]: web disables a protection: seccomp=unconfined."
  - "web.securityOpt[2]: web disables a protection: apparmor=unconfined."
  - "web.securityOpt[3]: web disables a protection: apparmor=unconfined."
  - "web.securityOpt[4]: web disables a protection: systempaths=unconfined."
  - "web.securityOpt[5]: web disables a protection: label=disable."
  - "web.securityOpt[6]: web disables a protection: label=type:spc_t."
  - "web.securityOpt[7]: web disables a protection: seccomp=./own.json."
  - "web.securityOpt[8]: web disables a protection: writable-cgroups=true."
  - "web.securityOpt[9]: web disables a protection: seccomp=allow-by-default@sha256:00."
