service: {sysctls: {vm.max_map_count: "262144", kernel.core_pattern: "|/x", fs.file-max: "1"}}
want:
  - "web.sysctls.fs.file-max: web sets fs.file-max, which affects the host."
  - "web.sysctls.kernel.core_pattern: web sets kernel.core_pattern, which affects the host."
  - "web.sysctls.vm.max_map_count: web sets vm.max_map_count, which affects the host."
