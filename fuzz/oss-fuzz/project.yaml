# The project has no public address or contact yet. Fill in the empty values before submitting: see RELEASING.md.
homepage: ""
main_repo: ""
primary_contact: ""
language: rust
sanitizers:
  - address
fuzzing_engines:
  - libfuzzer
