/** True in `npm run test:long exploration`. Otherwise the simulation and the explorers run a fixed sample. */
export const IS_FULL_EXPLORATION = process.env['TEST_EXPLORATION'] === 'full'
