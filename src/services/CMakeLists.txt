add_library(services STATIC
  health/api_watch.c
  health/change_log.c
  health/damage_store.c
  health/error_store.c
  health/growth.c
  health/host.c
  health/own_reboot.c
  health/own_restart.c
  health/reboot_unit.c
  health/self_check.c
  health/trial_attempt.c
  health/trials.c
  notify/delivery.c
  notify/message.c
  notify/notifier.c
  reserve/gatekeeper.c
  reserve/reserve_driver.c
  secrets/binding_check.c
  secrets/certificates.c
  secrets/credentials.c
  secrets/installed.c
  secrets/managed_task.c
  secrets/role_check.c
  secrets/rotation_driver.c
  secrets/secret_store.c)
target_link_libraries(services PUBLIC http joinserver)
